// Implements the coordinator's transactions. Counting the votes and managing the canaries are in
// coordinator_canary_phase.cc.
#include "control/rollout/coordinator.h"

#include <algorithm>

#include <fmt/format.h>

namespace outrider::rollout {

void Coordinator::add_reads(std::vector<store::Op>& reads) {
    if (stage_ == Stage::kPrepare) reads.push_back(get(plan_.keys.versions(), /*keys_only=*/true));
    read_record_ = stage_ == Stage::kPropose || stage_ == Stage::kWithdraw;
    if (read_record_) reads.push_back(get(plan_.keys.version(next_.id.number)));
}

void Coordinator::cancel(const std::string& reason) {
    if (commit_sent_ || canaries_.empty()) {
        Command::cancel(reason);
        return;
    }
    finish(Outcome::kFailed, kUndoneStep,
           fmt::format("the canaries will roll back automatically ({})", reason));
}

void Coordinator::interrupt(const std::string& reason) {
    if (stage_ == Stage::kPrepare) {
        cancel(reason);
        return;
    }
    if (stage_ != Stage::kWithdraw) stop(plan_.dry_run ? "stopped" : kUndoneStep, reason);
}

void Coordinator::enter(Stage stage) {
    stage_ = stage;
    stage_began_ = now_;
}

void Coordinator::stop(std::string step, const std::string& reason, Outcome outcome) {
    outcome_after_withdrawal_ = outcome;
    result_.step = std::move(step);
    result_.text = reason;
    write_.reset();
    enter(Stage::kWithdraw);
}

void Coordinator::decide() {
    if (owns_next() && read_record_) proposed_at_ = view_.versions[next_.id.number].modified;
    switch (stage_) {
        case Stage::kPrepare:
            prepare();
            return;
        case Stage::kPropose:
            confirm_proposal();
            return;
        case Stage::kCheck:
        case Stage::kTry:
        case Stage::kCommit:
            advance();
            return;
        case Stage::kWithdraw:
            withdraw();
            return;
    }
}

// ---- proposing --------------------------------------------------------------------------------------------

// Waits for another command's dry run instead of failing, because a dry run ends within seconds.
bool Coordinator::waits_for_dry_run() const {
    return view_.next->id.dry_run() && now_ - stage_began_ < 2 * kSilence;
}

void Coordinator::prepare() {
    if (waits_for_dry_run()) return;
    if (view_.next && view_.next->id.number == 0) {
        finish(Outcome::kFailed, "refused", std::string(kNextDamaged));
    } else if (view_.next) {
        finish(Outcome::kFailed, "refused",
               fmt::format(
                   "{} started first and is rolling out version {}; wait for that rollout to finish, or stop "
                   "it with `rollout abort`",
                   view_.next->by, view_.next->id.number));
    } else if (view_.sidecars.empty()) {
        finish(Outcome::kFailed, "refused",
               fmt::format("no sidecar is registered under {}; check --service and --prefix",
                           plan_.keys.registry()));
    } else {
        propose();
    }
}

void Coordinator::propose() {
    const Keys& keys = plan_.keys;
    next_.id = plan_.dry_run ? draw_dry_run() : VersionId{free_number(), sha256_of(plan_.text)};
    next_.by = plan_.by;
    next_.file = plan_.file;
    next_.canary_phase = plan_.canary_phase;
    next_.allow = plan_.allow;
    current_before_ = view_.current.modified;

    store::TxnRequest& txn = proposal_;
    txn.compare = {unchanged(keys.next(), {}), unchanged(keys.current(), view_.current.modified),
                   unchanged(keys.version(next_.id.number), {})};
    txn.success = {record(next_.id, kProposed), put_next(next_)};
    if (!plan_.dry_run) drop_old_versions(txn.success);
    write_ = proposal_;
    enter(Stage::kPropose);
}

void Coordinator::confirm_proposal() {
    if (owns_next()) {
        stage_ = Stage::kCheck;
        advance();
        return;
    }
    if (waits_for_dry_run()) return;
    const Stored<Record>& taken = view_.versions[next_.id.number];
    if (view_.next || taken) {
        finish(Outcome::kFailed, "refused",
               fmt::format("{} started first, with version {}; see `rollout status`",
                           view_.next ? view_.next->by : taken->by,
                           view_.next ? view_.next->id.number : next_.id.number));
        return;
    }

    // The proposal has not appeared, but its write may still be in flight. Resend the same write. If the
    // command started over instead, it would mistake its own late write for another command's proposal.
    if (view_.current.modified == current_before_) {
        write_ = proposal_;
        return;
    }
    next_ = {};
    enter(Stage::kPrepare);
}

// ---- deciding ---------------------------------------------------------------------------------------------

void Coordinator::advance() {
    if (!owns_next()) {
        if (commit_sent_ && view_.current->id == next_.id) {
            await_commit();
            return;
        }
        interrupt(
            "`rollout abort` or `rollout undo` ended the rollout, or the control plane ended this command's "
            "lease");
        return;
    }
    if (stage_ == Stage::kCheck && renumber()) return;
    const bool agreed = count_votes();
    if (stage_ == Stage::kCheck && agreed) end_check();
    if (stage_ == Stage::kTry) try_version(agreed);
    if (stage_ == Stage::kCommit && watch_canaries() && agreed) commit();
}

// Starts over with a new version number if a sidecar reports that this number is already in use, and returns
// true in that case. This can happen after the control plane was restored from a backup. The number was then
// chosen from outdated reports, which the sidecars update only when they vote. The command starts over only
// once, so that forged reports cannot keep it looping.
bool Coordinator::renumber() {
    const bool used = std::ranges::any_of(view_.sidecars, [this](const auto& one) {
        return one.second.report->committed.id.number >= next_.id.number;
    });
    if (!used || renumbered_) return false;

    renumbered_ = true;
    write_ = store::TxnRequest{.compare = {unchanged(plan_.keys.next(), view_.next.modified)},
                               .success = {drop(plan_.keys.next()),
                                           record(next_.id, "refused: the number was used before a restore")},
                               .failure = {}};
    next_ = {};
    enter(Stage::kPrepare);
    return true;
}

// Returns a transaction to which the caller adds its writes. The transaction succeeds only if the proposal
// and the registrations are unchanged since the last read. The registrations matter because a sidecar that
// has registered since then has not voted.
store::TxnRequest Coordinator::if_votes_hold() const {
    return {.compare = {unchanged(plan_.keys.next(), view_.next.modified),
                        not_newer(plan_.keys.registry(), view_.revision)},
            .success = {},
            .failure = {}};
}

void Coordinator::commit() {
    write_ = if_votes_hold();
    write_->success = commit_writes();
    commit_sent_ = true;
}

// Deletes the key `next`, which holds the proposal. After that, the version can no longer be committed. The
// version's record shows whether it was committed before the deletion.
void Coordinator::withdraw() {
    const Keys& keys = plan_.keys;
    const std::string result = result_.step + ": " + result_.text;
    if (owns_next()) {
        write_ = store::TxnRequest{.compare = {unchanged(keys.next(), view_.next.modified)},
                                   .success = {drop(keys.next()), record(next_.id, result)},
                                   .failure = {}};
        return;
    }

    if (!read_record_) return;
    const Stored<Record>& own = view_.versions[next_.id.number];
    if (commit_sent_ && own->result == kInUse && own->text == plan_.text) {
        await_commit();
        return;
    }
    commit_sent_ = false;
    if (own && own.modified == proposed_at_ && own->result == kProposed) {
        write_ = store::TxnRequest{.compare = {unchanged(keys.version(next_.id.number), own.modified)},
                                   .success = {record(next_.id, result)},
                                   .failure = {}};
    }
    await_rollback(next_.id.number, outcome_after_withdrawal_, result_);
}

}  // namespace outrider::rollout
