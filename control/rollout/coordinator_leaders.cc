// If a version changes guarded routes, the coordinator makes the group's leader a canary. A follower only
// forwards the requests of those routes, so it would not test the change.
//
// Leaders are added at the start of the canary phase, and again when its planned time is over. A new leader
// is not added as soon as it takes over. Otherwise a version that makes each leader unhealthy would spread
// from leader to leader through the whole group.
#include <algorithm>

#include <fmt/format.h>

#include "control/rollout/coordinator.h"

namespace outrider::rollout {
namespace {

// An entry of Health::leads is "GROUP", "GROUP/PARTITION" or "GROUP (N partitions)".
bool leads_group(const Report& report, const std::string& group) {
    return std::ranges::any_of(report.health.leads, [&](std::string_view entry) {
        return entry.substr(0, entry.find_first_of("/ ")) == group;
    });
}

}  // namespace

// Returns the groups whose guarded routes the version changes. One sidecar's report is enough to include a
// group, because the sidecars' local config files may differ.
std::set<std::string> Coordinator::changed_groups() const {
    std::set<std::string> out;
    for (const std::string& name : accepting_) {
        for (const std::string& group : view_.sidecars.at(name).report->changed_groups) {
            if (out.size() < kLeadsMax) out.insert(group);
        }
    }
    return out;
}

Coordinator::GroupCanary Coordinator::canary_phase_of(const std::string& group) const {
    GroupCanary out;
    // Among the leaders that are not canaries, prefer one that has served the group's requests in this canary
    // phase, and then the busiest one.
    std::pair<bool, std::uint64_t> best_rank;
    for (const std::string& name : accepting_) {
        const Report& report = view_.sidecars.at(name).report.value;
        const bool counted = report.counts.version == next_.id.number;
        const bool served = counted && listed(report.counts.served_groups, group);
        out.requested |= served || (counted && listed(report.counts.forwarded_groups, group));
        if (!leads_group(report, group)) continue;
        const std::pair rank(served, report.requests_per_minute);
        if (canaries_.contains(name)) {
            out.led = true;
            out.tried |= served;
        } else if (out.recruit.empty() || rank > best_rank) {
            out.recruit = name;
            best_rank = rank;
        }
    }
    // A partitioned group has several leaders. Suppose that one of them is a canary, but has served no
    // requests. Add another leader only if that leader has served requests, which shows that the traffic goes
    // to its partitions.
    const bool recruit_served = best_rank.first;
    if (out.tried || (out.led && !recruit_served)) out.recruit.clear();
    return out;
}

// Returns whether a leader has joined the canaries.
bool Coordinator::add_leaders() {
    const bool starting = next_.canaries.empty();
    bool added = false;
    for (const std::string& group : changed_groups()) {
        const GroupCanary canary_phase = canary_phase_of(group);
        const bool wanted = starting || canary_phase.requested;
        if (!wanted || canary_phase.recruit.empty() || canaries_.size() >= kCanariesMax) continue;
        add_canary(canary_phase.recruit);
        added = true;
        say("try", fmt::format("the version changes guarded routes of group {}, so the leader {} is a "
                               "canary: all its writes use the new version",
                               group, canary_phase.recruit));
    }
    return added;
}

// Returns whether the rollout may commit, after the canary analysis has passed. The commit is blocked if a
// group whose guarded routes change has received requests, but the leader for those requests was not a
// canary.
bool Coordinator::leaders_have_tried(bool overdue) {
    Lines leaderless;
    Lines idle;
    for (const std::string& group : changed_groups()) {
        const GroupCanary canary_phase = canary_phase_of(group);
        if (canary_phase.tried) continue;
        const bool leader_missing =
            canary_phase.requested && (!canary_phase.led || !canary_phase.recruit.empty());
        (leader_missing ? leaderless : idle).push_back(group);
    }

    if (leaderless.empty()) {
        for (const std::string& group : idle)
            say("warning", fmt::format("the guarded routes of group {} may be untested: no canary that is a "
                                       "leader has reported a request",
                                       group));
        return true;
    }

    const std::string problem =
        fmt::format("no leader of group {} has tested the version", some_names(leaderless));
    if (overdue) {
        stop(kUndoneStep,
             problem + "; check the group, --without and --canary, or skip the canary phase with --now");
    } else if (!said_no_leader_) {
        said_no_leader_ = true;
        say("try", problem + "; waiting for a leader");
    }
    return false;
}

}  // namespace outrider::rollout
