#include "control/rollout/command.h"

#include <algorithm>
#include <set>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/ed25519.h"
#include "control/rollout/canary_analysis.h"
#include "control/rollout/local_configs.h"
#include "control/rollout/signatures.h"

namespace outrider::rollout {
namespace {

// The poll interval grows by this much for each sidecar, because each poll reads the reports of all sidecars.
constexpr Duration kDelayPerSidecar = 300us;
constexpr Duration kFailureBackoff = 300ms;
constexpr Duration kRollbackTimeout = 2s;
// If a sidecar was already dead at a commit, its registration has expired this long after the commit.
constexpr Duration kRegistrationExpiry = kLease + 2s;
constexpr unsigned kFailedWritesMax = 5;
constexpr std::size_t kDropsMax = 100;  // etcd allows 128 operations
constexpr std::size_t kRemarksMax = 20;

}  // namespace

std::string some_names(const std::vector<std::string>& names) {
    constexpr std::size_t kShown = 5;
    if (names.size() <= kShown + 1) return fmt::format("{}", fmt::join(names, ", "));
    return fmt::format("{} and {} more", fmt::join(names.begin(), names.begin() + kShown, ", "),
                       names.size() - kShown);
}

Lines remark_lines(const Remarks& remarks) {
    Lines out;
    for (const auto& [text, names] : remarks) {
        if (out.size() < kRemarksMax) out.push_back(some_names(names) + ": " + text);
    }
    return out;
}

std::string left_behind_line(const Lines& names, std::uint64_t current) {
    return fmt::format(
        "{}: alive in gossip, but not registered and not on version {}; check connectivity to the control "
        "plane",
        fmt::join(names, ", "), current);
}

bool has_voted(const View::Sidecar& sidecar, const VersionId& id) {
    const VersionId& checked = sidecar.report->checked;
    return sidecar.report->process == sidecar.registration->process && checked.number == id.number &&
           (checked.sha256.empty() || checked.sha256 == id.sha256);
}

Command::Command(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now)
    : plan_(std::move(plan)),
      public_key_(plan_.private_key.empty() ? "" : ed25519::public_key_of(plan_.private_key)),
      lease_(lease),
      random_(seed),
      now_(now),
      stage_began_(now),
      last_response_at_(now) {
    if (plan_.reads_sidecars) return;
    say("warning",
        fmt::format(
            "cannot read the keys under {} and {}, so no sidecar is counted; check there for invalid keys",
            plan_.keys.registry(), plan_.keys.reports()));
}

std::optional<store::TxnRequest> Command::poll(Instant now) {
    if (now < wake_at()) return std::nullopt;
    in_flight_ = true;
    writing_ = write_.has_value();
    if (writing_) return std::exchange(write_, std::nullopt);

    const Keys& keys = plan_.keys;
    store::TxnRequest txn;
    txn.success = {get(keys.rollouts())};
    if (plan_.reads_sidecars)
        txn.success.insert(txn.success.end(), {get(keys.registry()), get(keys.reports())});
    if (!final_wait_) add_reads(txn.success);
    return txn;
}

void Command::on_response(Instant now, const TxnResult& reply) {
    now_ = now;
    last_response_at_ = now;
    poll_at_ = now;
    in_flight_ = false;
    if (writing_) failed_writes_ = 0;
    if (writing_ || outcome_) return;

    view_ = plan_.keys.view_of(reply);
    // Ignore registrations without a lease. Real sidecars always use a lease. A key without one would never
    // expire, so every rollout would wait for its vote.
    std::erase_if(view_.sidecars, [](const auto& one) { return one.second.registration.lease.value == 0; });
    if (!final_wait_) {
        decide();
    } else if (final_wait_->committed) {
        watch_commit();
    } else {
        watch_rollback();
    }
    if (!write_) poll_at_ += poll_interval() + kDelayPerSidecar * std::ssize(view_.sidecars);
}

void Command::on_failure(Instant now, const std::string& reason) {
    now_ = now;
    in_flight_ = false;
    poll_at_ = now + kFailureBackoff;
    if (writing_) ++failed_writes_;
    if (!outcome_ && (now - last_response_at_ >= kSilence || failed_writes_ >= kFailedWritesMax)) {
        if (final_wait_) {
            end_wait();
        } else {
            cancel(reason);
        }
    }
}

void Command::abort(Instant now, const std::string& reason) {
    now_ = now;
    poll_at_ = now;
    if (!outcome_) {
        if (final_wait_) {
            end_wait();
        } else {
            interrupt(reason);
        }
    }
}

void Command::cancel(const std::string& reason) {
    if (!commit_sent_) {
        finish(Outcome::kFailed, "stopped", reason);
        return;
    }
    finish(Outcome::kUnknown, "unknown",
           fmt::format("version {} may be in use; check `rollout status` ({})", next_.id.number, reason));
}

void Command::say(std::string step, std::string text, bool timed) {
    lines_.push_back({std::move(step), std::move(text), std::nullopt});
    if (timed) lines_.back().took = now_ - stage_began_;
}

void Command::finish(Outcome outcome, std::string step, std::string text) {
    for (std::string& warning : local_config_warnings(view_))
        say("warning", std::move(warning));
    say(std::move(step), std::move(text));
    outcome_ = outcome;
}

// ---- writing ----------------------------------------------------------------------------------------------

// Returns an unused version number that the sidecars will not mistake for an older version. The numbers in
// the sidecars' reports count too, because a control plane that was restored from a backup has forgotten the
// latest versions. A report may be forged, though. A reported number without a signature therefore matters in
// only two cases: if it equals the result, or if the result would look older than it (see is_older()).
std::uint64_t Command::free_number() const {
    std::set<std::uint64_t> used{view_.current->id.number};
    for (const auto& [number, old] : view_.versions)
        used.insert(number);
    // Continue from the highest stored number below kDryRunsFrom / 2. Higher numbers belong to dry runs or
    // to forged keys.
    const auto sane_end = used.lower_bound(kDryRunsFrom / 2);
    std::uint64_t free = sane_end == used.begin() ? 1 : *std::prev(sane_end) + 1;

    for (const auto& [name, sidecar] : view_.sidecars) {
        const Current& commit = sidecar.report->committed;
        used.insert({sidecar.report->serves, sidecar.report->checked.number, commit.id.number});
        if (commit.id.number >= free && is_signed({public_key_}, plan_.keys, commit))
            free = commit.id.number + 1;
    }
    for (const auto& [name, serves] : view_.unregistered())
        used.insert(serves);

    for (const std::uint64_t number : used) {
        if (number == free || is_older(free, number)) free = number + 1;
    }
    return free;
}

void Command::drop_old_versions(std::vector<store::Op>& writes) const {
    auto newer = static_cast<std::size_t>(
        std::distance(view_.versions.begin(), view_.versions.lower_bound(next_.id.number)));
    for (const auto& [number, old] : view_.versions) {
        bool kept = false;
        if (number < next_.id.number) {
            kept = newer < kVersionsKept;
            --newer;
        } else {
            // A record whose number is not below the new version's is forged, unless it belongs to a dry run.
            // The record of a dry run has a lease.
            kept = old.lease.value != 0;
        }
        // Always keep the current version, which new sidecars need, and the previous one, which `undo`
        // restores. Otherwise a series of rejected proposals would push both out of the history.
        const bool needed = number == view_.current->id.number || number == view_.current->previous;
        if (!kept && !needed && writes.size() < kDropsMax) writes.push_back(drop(plan_.keys.version(number)));
    }
}

VersionId Command::draw_dry_run() {
    return {kDryRunsFrom + random_.below(kNumberMax - kDryRunsFrom), sha256_of(plan_.text)};
}

store::Op Command::record(const VersionId& id, std::string_view result, const std::string& signature) const {
    const std::string key = plan_.keys.version(id.number);
    if (id.dry_run() && result != kProposed) return drop(key);
    return put(key,
               encode(Record{.by = plan_.by,
                             .at = plan_.at,
                             .text = plan_.text,
                             .result = std::string(result),
                             .signature = signature}),
               id.dry_run() ? lease_ : store::LeaseId{});
}

store::Op Command::put_next(Next next) const {
    next.signature = sign_canary_phase(plan_.private_key, plan_.keys, next);
    return put(plan_.keys.next(), encode(next), lease_);
}

std::vector<store::Op> Command::commit_writes() const {
    // If this version has the same text as the current one, keep the existing `previous`. Otherwise `undo`
    // would restore an identical config.
    const Current& before = view_.current.value;
    const bool repeated = before.id.sha256 == next_.id.sha256;
    const std::string signature = sign_commit(plan_.private_key, plan_.keys, next_.id, plan_.at);
    const Current current{.id = next_.id,
                          .previous = repeated ? before.previous : before.id.number,
                          .signature = signature,
                          .local_configs = local_configs_of(view_)};
    return {put(plan_.keys.current(), encode(current)), drop(plan_.keys.next()),
            record(next_.id, kInUse, signature)};
}

// ---- waiting for the sidecars -----------------------------------------------------------------------------

void Command::await_commit(std::optional<Duration> gap_max) {
    const std::uint64_t number = next_.id.number;
    const Line result{
        .step = gap_max ? "done" : "partial",
        .text = fmt::format("version {} is in use; `rollout status` shows which sidecars serve it", number)};
    final_wait_ = FinalWait{.number = number,
                            .outcome = gap_max ? Outcome::kDone : Outcome::kPartial,
                            .result = result,
                            .committed = true,
                            .gap_max = gap_max};
    stage_began_ = now_;
}

void Command::await_rollback(std::uint64_t tried, Outcome outcome, Line result) {
    final_wait_ = FinalWait{.number = tried, .outcome = outcome, .result = std::move(result)};
    stage_began_ = now_;
}

void Command::watch_rollback() {
    const bool served = std::any_of(view_.sidecars.begin(), view_.sidecars.end(), [this](const auto& one) {
        return !one.second.report->draining && one.second.report->serves == final_wait_->number;
    });
    if (!served || final_wait_->number == 0 || now_ - stage_began_ >= kRollbackTimeout) end_wait();
}

Command::Adoption Command::adoption() const {
    const std::uint64_t number = final_wait_->number;
    Adoption out;
    const auto add = [this](Lines& names, const std::string& name) {
        if (!listed(plan_.without, name)) names.push_back(name);
    };
    for (const auto& [name, sidecar] : view_.sidecars) {
        const Report& report = sidecar.report.value;
        if (report.draining) continue;
        if (report.committed.id.number >= number && report.committed.id != next_.id &&
            view_.current->id == next_.id) {
            // The sidecar knows a commit that the control plane does not have, which happens only after a
            // restore from a backup. If that commit has the same number as this version, the sidecar may
            // still switch. If its number is higher, the sidecar will refuse.
            out.refused = true;
            add(report.committed.id.number == number ? out.pending : out.refusing, name);
            out.remarks["has a version that the control plane has lost; run the command again"].push_back(
                name);
        } else if (report.serves == number || is_older(number, report.serves)) {
            ++out.serving;
        } else if (report.checked.number == number && !report.why.empty()) {
            out.refused = true;
            add(out.refusing, name);
            out.remarks[fmt::format("not on version {}: {}", number, report.why.front())].push_back(name);
        } else {
            add(out.pending, name);
            out.remarks[fmt::format("not on version {} yet: down, slow or unreachable; see `rollout status`",
                                    number)]
                .push_back(name);
        }
    }

    for (const auto& [name, serves] : view_.unregistered()) {
        // The sidecar counts as updated if it serves this version, or a later one that has been
        // committed since.
        if (serves >= number && serves <= view_.current->id.number) {
            ++out.serving;
        } else {
            add(out.unregistered, name);
        }
    }
    return out;
}

void Command::watch_commit() {
    if (!plan_.reads_sidecars) {
        end_wait();
        return;
    }
    Adoption found = adoption();
    FinalWait& wait = *final_wait_;
    std::erase_if(wait.awaited, [this](const std::string& name) { return view_.sidecars.contains(name); });
    wait.awaited.insert(found.pending.begin(), found.pending.end());
    if (found.serving > wait.serving) wait.progress_at = now_;
    wait.serving = found.serving;

    const Duration waited = now_ - stage_began_;
    const bool stalled = wait.gap_max && found.serving != 0 && now_ - wait.progress_at >= *wait.gap_max;
    if (!found.pending.empty() && !stalled && waited < (wait.gap_max ? kSilence : kRegistrationExpiry))
        return;
    if (!found.unregistered.empty() && waited < kSilence) return;
    end_commit(std::move(found));
}

void Command::end_commit(Adoption adoption) {
    const std::uint64_t number = final_wait_->number;
    const Unregistered in_gossip = view_.unregistered();
    for (const std::string& name : final_wait_->awaited) {
        if (view_.sidecars.contains(name) || in_gossip.contains(name)) continue;
        adoption.remarks[fmt::format("vanished without version {}: down or unreachable", number)].push_back(
            name);
    }
    for (std::string& line : remark_lines(adoption.remarks))
        say("warning", std::move(line));
    const Lines left_behind = view_.left_behind();
    if (!left_behind.empty()) say("warning", left_behind_line(left_behind, view_.current->id.number));

    if (adoption.serving == 0 && adoption.refused) {
        finish(Outcome::kUnserved, "failed",
               fmt::format("version {} is current, but no sidecar serves it, and a new one may not start; "
                           "choose another version with `rollout undo --to` or `rollout apply`",
                           number));
        return;
    }

    Lines lacking = std::move(adoption.unregistered);
    if (!final_wait_->gap_max) {
        lacking.insert(lacking.end(), adoption.pending.begin(), adoption.pending.end());
        lacking.insert(lacking.end(), adoption.refusing.begin(), adoption.refusing.end());
    }
    const std::string served =
        fmt::format("{} {} version {}", with_commas(adoption.serving),
                    adoption.serving == 1 ? "sidecar serves" : "sidecars serve", number);
    if (lacking.empty()) {
        finish(Outcome::kDone, "done", served);
        return;
    }
    finish(Outcome::kPartial, "partial",
           fmt::format(
               "{}, but not {}. The version stays current; fix or stop each sidecar that does not have it",
               served, some_names(lacking)));
}

}  // namespace outrider::rollout
