// The coordinator's transactions. coordinator_trial.cc has the votes and the canaries.
#include "control/rollout/coordinator.h"

#include <algorithm>

#include <fmt/format.h>

#include "control/rollout/bugs.h"

namespace outrider::rollout {
namespace {

constexpr Duration kReadPause = 30ms;
constexpr Duration kTrialPause = 200ms;
constexpr Duration kPausePerSidecar = 300us;  // a read returns every report
constexpr Duration kFailurePause = 300ms;
constexpr Duration kRollbackTimeout = 2s;
constexpr unsigned kFailedWritesMax = 5;
constexpr std::size_t kDropsMax = 100;  // etcd allows 128 operations

}  // namespace

std::string some_names(const std::vector<std::string>& names) {
    if (names.size() <= 6) return fmt::format("{}", fmt::join(names, ", "));
    return fmt::format("{} and {} more", fmt::join(names.begin(), names.begin() + 5, ", "), names.size() - 5);
}

Coordinator::Coordinator(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now)
    : plan_(std::move(plan)),
      lease_(bug(Bug::kTrialWithoutLease) ? store::LeaseId{} : lease),
      random_(seed),
      now_(now),
      stage_began_(now),
      last_response_at_(now) {}

std::optional<store::TxnRequest> Coordinator::poll(Instant now) {
    if (now < wake_at()) return std::nullopt;
    in_flight_ = true;
    writing_ = write_.has_value();
    if (writing_) return std::exchange(write_, std::nullopt);
    const Keys& keys = plan_.keys;
    store::TxnRequest txn;
    txn.success = {get(keys.rollouts()), get(keys.registry()), get(keys.reports())};
    if (stage_ == Stage::kLook) txn.success.push_back(get(keys.versions(), true));
    if (stage_ == Stage::kLook && wanted_text_) txn.success.push_back(get(keys.version(*wanted_text_)));
    read_record_ = stage_ == Stage::kPropose || stage_ == Stage::kWithdraw;
    if (read_record_) txn.success.push_back(get(keys.version(next_.id.number)));
    return txn;
}

void Coordinator::on_response(Instant now, const TxnResult& reply) {
    now_ = last_response_at_ = ask_at_ = now;
    in_flight_ = false;
    if (writing_) failed_writes_ = 0;
    if (writing_ || outcome_) return;
    view_ = plan_.keys.view_of(reply);
    std::erase_if(view_.sidecars, [](const auto& sidecar) { return !sidecar.second.registration; });
    decide();
    if (write_) return;
    ask_at_ +=
        (stage_ == Stage::kTry ? kTrialPause : kReadPause) + kPausePerSidecar * std::ssize(view_.sidecars);
}

void Coordinator::on_failure(Instant now, const std::string& reason) {
    now_ = now;
    in_flight_ = false;
    ask_at_ = now + kFailurePause;
    if (writing_) ++failed_writes_;
    if (!outcome_ && (now - last_response_at_ >= kSilence || failed_writes_ >= kFailedWritesMax))
        stop_waiting(reason);
}

void Coordinator::stop_waiting(const std::string& reason) {
    if (stage_ == Stage::kSpread) {
        finish(Outcome::kDone, "done",
               fmt::format("version {} is in use; `rollout status` shows who serves it", next_.id.number));
    } else if (stage_ == Stage::kReturn) {
        finish(next_.id.number == 0 ? Outcome::kDone : Outcome::kFailed, result_.step, result_.text);
    } else if (commit_sent_) {
        finish(Outcome::kUnknown, "unknown",
               fmt::format("version {} may be in use; ask `rollout status` ({})", next_.id.number, reason));
    } else if (canaries_.empty()) {
        finish(Outcome::kFailed, "stopped", reason);
    } else {
        finish(Outcome::kFailed, "undone", fmt::format("the canaries go back by themselves ({})", reason));
    }
}

void Coordinator::abort(Instant now, const std::string& reason) {
    now_ = ask_at_ = now;
    if (outcome_ || stage_ == Stage::kWithdraw) return;
    if (stage_ == Stage::kLook || stage_ > Stage::kWithdraw) return stop_waiting(reason);
    stop("undone", reason);
}

void Coordinator::enter(Stage stage) {
    stage_ = stage;
    stage_began_ = now_;
}

void Coordinator::say(std::string step, std::string text, bool timed) {
    lines_.push_back({std::move(step), std::move(text), std::nullopt});
    if (timed) lines_.back().took = now_ - stage_began_;
}

void Coordinator::finish(Outcome outcome, std::string step, std::string text) {
    say(std::move(step), std::move(text));
    outcome_ = outcome;
}

void Coordinator::stop(std::string step, const std::string& reason) {
    result_.step = std::move(step);
    result_.text = reason;
    write_.reset();
    enter(Stage::kWithdraw);
}

void Coordinator::decide() {
    if (owns_next() && read_record_) proposed_at_ = view_.versions[next_.id.number].modified;
    switch (stage_) {
        case Stage::kLook:
            return look();
        case Stage::kPropose:
            return confirm_proposal();
        case Stage::kCheck:
        case Stage::kTry:
        case Stage::kCommit:
            return lead();
        case Stage::kWithdraw:
            return withdraw();
        case Stage::kSpread:
        case Stage::kReturn:
            return await_sidecars();
    }
}

store::Op Coordinator::record(std::string_view result) const {
    return put(plan_.keys.version(next_.id.number),
               encode(Record{plan_.by, plan_.at, plan_.text, std::string(result)}));
}

// ---- proposing --------------------------------------------------------------------------------------------

void Coordinator::look() {
    if (plan_.undo && !prepare_undo()) return;
    if (view_.next) {
        finish(Outcome::kFailed, "refused",
               fmt::format(
                   "{} was first and rolls out version {}; wait for its end, or end it with `rollout undo`",
                   view_.next->by, view_.next->id.number));
    } else if (view_.sidecars.empty()) {
        finish(Outcome::kFailed, "refused",
               fmt::format("no sidecar is registered below {}; check --service and --prefix",
                           plan_.keys.registry()));
    } else {
        propose();
    }
}

// Ends a rollout in progress, or finds the text to restore. Returns whether a proposal follows now.
bool Coordinator::prepare_undo() {
    if (view_.next && (!foreign_ || foreign_->id == view_.next->id)) {
        foreign_ = view_.next.value;
        write_ = {{unchanged(plan_.keys.next(), view_.next.modified)}, {drop(plan_.keys.next())}, {}};
        return false;
    }
    // A trial that was committed meanwhile must still be undone. An interrupted undo leaves its work to this
    // one.
    if (foreign_ && !plan_.to && foreign_->undo == (view_.current->id == foreign_->id)) {
        if (foreign_->undo) {
            finish(Outcome::kDone, "done",
                   fmt::format("{} was first: version {} undoes it", foreign_->by, foreign_->id.number));
            return false;
        }
        result_ = {"done", fmt::format("the trial of version {} is undone", foreign_->id.number),
                   std::nullopt};
        enter(Stage::kReturn);
        return false;
    }
    if (!plan_.to && view_.current->id.number == 0) {
        finish(Outcome::kFailed, "refused", "nothing to undo: the service has no trial and no version");
        return false;
    }
    const std::uint64_t number = plan_.to.value_or(view_.current->previous);
    if (number != 0 && !view_.versions.contains(number)) {
        finish(Outcome::kFailed, "refused",
               fmt::format("the quorum has no version {}; see `rollout history`", number));
        return false;
    }
    if (number != 0 && std::exchange(wanted_text_, number) != number) return false;
    if (number != 0 && view_.versions[number]->result != kInUse) {
        finish(Outcome::kFailed, "refused",
               fmt::format(
                   "version {} was never in use; `rollout history {}` prints its text for `rollout apply`",
                   number, number));
        return false;
    }
    plan_.text = number == 0 ? "" : view_.versions[number]->text;
    plan_.file = fmt::format("version {}", number);
    plan_.trial = false;
    say("undo", number == 0 ? "back to each sidecar's own file" : "back to the text of " + plan_.file);
    return true;
}

void Coordinator::propose() {
    const Keys& keys = plan_.keys;
    // After a restore, only the sidecars remember the highest numbers.
    std::uint64_t highest =
        std::max(view_.current->id.number, view_.versions.empty() ? 0 : view_.versions.rbegin()->first);
    for (const auto& [name, sidecar] : view_.sidecars)
        highest = std::max({highest, sidecar.report->serves, sidecar.report->checked.number});
    if (highest >= kNumberMax)
        return finish(Outcome::kFailed, "refused",
                      "a key of the service holds an impossible version number; delete that key");
    next_ = {{highest + 1, sha256_of(plan_.text)}, plan_.by, plan_.file, plan_.trial, {}, {}, plan_.undo};
    next_.allow = plan_.allow;
    current_before_ = view_.current.modified;
    store::TxnRequest& txn = proposal_;
    txn.compare = {unchanged(keys.next(), {}), unchanged(keys.current(), view_.current.modified),
                   unchanged(keys.version(next_.id.number), {})};
    txn.success = {record(kProposed), put(keys.next(), encode(next_), lease_)};
    std::size_t newer = view_.versions.size();
    for (const auto& [number, old] : view_.versions) {
        if (newer-- < kVersionsKept || txn.success.size() == kDropsMax) break;
        // Twenty refused proposals must not take away the text that new sidecars need, or the one for `undo`.
        if (number != view_.current->id.number && number != view_.current->previous)
            txn.success.push_back(drop(keys.version(number)));
    }
    write_ = proposal_;
    enter(Stage::kPropose);
}

void Coordinator::confirm_proposal() {
    if (owns_next()) {
        stage_ = Stage::kCheck;
        return lead();
    }
    const Stored<Record>& taken = view_.versions[next_.id.number];
    if (view_.next || taken) {
        return finish(Outcome::kFailed, "refused",
                      fmt::format("{} was first, with version {}; see `rollout status`",
                                  view_.next ? view_.next->by : taken->by,
                                  view_.next ? view_.next->id.number : next_.id.number));
    }
    // The first write may still arrive. Repeat it, because a fresh start would mistake it for a rival's.
    if (view_.current.modified == current_before_) {
        write_ = proposal_;
        return;
    }
    next_ = {};
    enter(Stage::kLook);
}

// ---- deciding ---------------------------------------------------------------------------------------------

void Coordinator::lead() {
    if (!owns_next()) {
        if (commit_sent_ && view_.current->id == next_.id) return enter(Stage::kSpread);
        return stop("undone",
                    "`rollout undo` ended the rollout, or the quorum ended the lease of this command");
    }
    const bool agreed = count_votes();
    if (stage_ == Stage::kCheck && agreed) end_check();
    if (stage_ == Stage::kTry) try_version(agreed);
    if (stage_ == Stage::kCommit && watch_canaries() && agreed) commit();
}

// A sidecar that registers after the view has not voted, and makes the transaction fail.
store::TxnRequest Coordinator::if_votes_hold() const {
    return {
        {unchanged(plan_.keys.next(), view_.next.modified), not_newer(plan_.keys.registry(), view_.revision)},
        {},
        {}};
}

void Coordinator::commit() {
    // After the same file was applied twice, `undo` must still bring another text.
    const Current& before = view_.current.value;
    const bool repeated = before.id.sha256 == next_.id.sha256;
    write_ = if_votes_hold();
    if (bug(Bug::kCommitUncompared)) write_->compare.clear();
    write_->success = {
        put(plan_.keys.current(), encode(Current{next_.id, repeated ? before.previous : before.id.number})),
        drop(plan_.keys.next()), record(kInUse)};
    commit_sent_ = true;
}

// Once `next` is gone no commit can follow, and the record says whether one came first.
void Coordinator::withdraw() {
    const Keys& keys = plan_.keys;
    const std::string result = result_.step + ": " + result_.text;
    if (owns_next()) {
        write_ = {{unchanged(keys.next(), view_.next.modified)}, {drop(keys.next()), record(result)}, {}};
        return;
    }
    if (!read_record_) return;
    const Stored<Record>& own = view_.versions[next_.id.number];
    if (commit_sent_ && own->result == kInUse && own->text == plan_.text) return enter(Stage::kSpread);
    commit_sent_ = false;
    if (own && own.modified == proposed_at_ && own->result == kProposed)
        write_ = {{unchanged(keys.version(next_.id.number), own.modified)}, {record(result)}, {}};
    enter(Stage::kReturn);
}

// The decision stands. The command waits a moment for the sidecars, so that a script finds them changed.
void Coordinator::await_sidecars() {
    const std::uint64_t number = next_.id.number != 0 ? next_.id.number : foreign_->id.number;
    std::size_t serving = 0;
    std::vector<std::string> behind;
    bool expected = false;
    for (const auto& [name, sidecar] : view_.sidecars) {
        const Report& report = sidecar.report.value;
        if (report.draining) continue;
        if (report.serves == number || (report.serves > number && stage_ == Stage::kSpread)) {
            ++serving;
            continue;
        }
        behind.push_back(name);
        expected |= !listed(plan_.without, name) && (report.checked.number != number || report.why.empty());
    }
    if (stage_ == Stage::kReturn) {
        if (serving == 0 || now_ - stage_began_ >= kRollbackTimeout) stop_waiting("");
        return;
    }
    if (expected && now_ - stage_began_ < kSilence) return;
    if (!behind.empty())
        say("warning",
            fmt::format("{}: not on version {}; see `rollout status`", some_names(behind), number));
    finish(Outcome::kDone, "done",
           fmt::format("{} {} version {}", with_commas(serving),
                       serving == 1 ? "sidecar serves" : "sidecars serve", number));
}

}  // namespace outrider::rollout
