#include "proxy/alerts/group_alerts.h"

#include <algorithm>
#include <map>
#include <string>

#include "base/bytes.h"
#include "base/printable.h"
#include "proxy/alerts/alerts.h"
#include "proxy/leadership/election_backend.h"

namespace outrider::proxy {

namespace {

constexpr std::size_t kShownKeyBytesMax = 400;

constexpr const char* kVoteStorageAdvice =
    "Free up disk space in the node.state directory, or fix its permissions. This member votes again as soon "
    "as a write succeeds.";

std::string wrapper_advice(const std::string& group) {
    return "Start the program with `outrider exec --group " + group +
           " -- PROGRAM` next to each member, and check that its --admin matches admin.listen.";
}

Alert no_leader_alert(const config::LeadershipSettings& settings, const Leadership::View& view) {
    const std::string& group = settings.name;
    Alert alert{.id = {"no_leader", group},
                .what = "This sidecar sees no leader for group " + group,
                .action =
                    "Run `outrider ctl leadership list` on each member. A member can be the leader only "
                    "while its service is healthy and it can reach "};
    alert.action +=
        settings.backend == config::LeadershipBackend::kKubernetes
            ? "the API server. After the Lease is created, the members first wait for one `lease` period."
            : "a majority, so check the UDP ports and the secret.";
    if (settings.backend == config::LeadershipBackend::kMembers)
        alert.action +=
            " Also check the other members' alerts: a member that cannot store its vote does not count "
            "toward a majority.";
    if (!view.detail.empty()) alert.details.push_back("This member: " + view.detail);
    if (view.routed)
        alert.action += " Until there is a leader, requests on guarded routes are held and then get 503.";
    if (!view.vote_error.empty()) {
        alert.what += ", and cannot store its vote";
        alert.action = kVoteStorageAdvice;
    } else if (view.wrapper_missing) {
        alert.what += ", and no wrapper is connected";
        alert.action = wrapper_advice(group);
    } else if (view.port_taken || !view.program_problem.empty()) {
        alert.action =
            "A member backs off while its program cannot run; see the alert about the program. Run `outrider "
            "ctl leadership list` on the other members.";
    }
    return alert;
}

void check_standby(std::vector<Alert>& out, const Leadership::View& view) {
    const std::string& name = view.group;
    const std::string group = "Group " + name + ": ";
    if (!view.standby_mismatch.empty()) {
        out.push_back({.id = {"group_standby_mismatch", name},
                       .what = group + view.standby_mismatch,
                       .action = "Set `standby` to the same value on all members, and restart the ones you "
                                 "change. While a hot member is the leader, no wrapper starts the program. "
                                 "While a cold member is the leader, the program may run twice."});
    }
    if (view.port_taken) {
        out.push_back({.id = {"exec_port_in_use", name},
                       .what = group + view.detail,
                       .action = "Stop that process, which may be a second copy of the program (find it with "
                                 "`ss -ltnp`). Until then, this member cannot become the leader."});
    }
    if (!view.program_problem.empty()) {
        out.push_back({.id = {"exec_program_failing", name},
                       .severe = view.leads && !view.admits,
                       .what = group + view.program_problem,
                       .action = "Check the output of `outrider exec`." +
                                 std::string(view.routed ? " If the program is running correctly, check the "
                                                           "cluster's health check and --start-timeout."
                                                         : ""),
                       .details = {"This member: " + view.detail}});
    }
    if (view.several_wrappers) {
        out.push_back({.id = {"exec_multiple_wrappers", name},
                       .what = group + "several wrappers are connected to this sidecar",
                       .action = "Point the --admin flag of each `outrider exec` at its own sidecar."});
    }
    if (view.wrapper_missing && !view.leader.empty()) {
        out.push_back(
            {.id = {"exec_wrapper_missing", name},
             .what = group + "this member cannot take over because no wrapper (`outrider exec`) is connected",
             .action = wrapper_advice(name)});
    }
}

// A group keeps working after it loses a voter, so without this alert the loss could go unnoticed until the
// group loses its majority.
void check_voters(std::vector<Alert>& out, const config::LeadershipSettings& group,
                  const std::map<std::string, bool>& running) {
    Alert alert{.id = {"group_voters_unresponsive", group.name},
                .action =
                    "Start the member, or check its UDP port and secret. The group cannot have a leader "
                    "without a majority of its voters."};
    for (const config::LeadershipSettings::Member& member : group.members) {
        if (!running.contains(member.name))
            alert.details.push_back(member.name + " at " + config::to_string(member.address) +
                                    " is not responding");
    }
    if (alert.details.empty()) return;
    alert.what = "Group " + group.name + ": " + std::to_string(alert.details.size()) + " of " +
                 count_of(group.members.size(), "voter") + (alert.details.size() == 1 ? " is" : " are") +
                 " not responding";
    out.push_back(std::move(alert));
}

}  // namespace

void add_group_alerts(std::vector<Alert>& out, const Leadership& leadership,
                      const config::Settings& settings) {
    const std::vector<Leadership::View> views = leadership.view();
    for (const config::LeadershipSettings& group : settings.leadership) {
        const auto belongs = [&](const Leadership::View& view) {
            return view.group.substr(0, view.group.find('/')) == group.name;
        };
        const Leadership::View& first = *std::ranges::find_if(views, belongs);
        if (std::ranges::none_of(views,
                                 [&](const auto& view) { return belongs(view) && !view.leader.empty(); }))
            out.push_back(no_leader_alert(group, first));
        if (group.backend == config::LeadershipBackend::kKubernetes && !first.problem.empty()) {
            out.push_back(
                {.id = {"kubernetes_lease_failing", group.name},
                 .severe = first.leader.empty(),
                 .what = "Group " + group.name + ": " + first.problem,
                 .action = "Run `kubectl describe lease " + group.name +
                           "`. A leader that cannot renew the Lease steps down when its lease expires."});
        }
        if (const std::string key = leadership.unproven_key(group.name); !key.empty()) {
            out.push_back({.id = {"group_record_unauthenticated", group.name},
                           .severe = key.ends_with("/leader"),
                           .what = "Group " + group.name +
                                   ": a record in the control plane was not written with the group's secret",
                           .action = "Give all members a shared `secret`, and give each service its own "
                                     "group name. If no running sidecar wrote this key, block untrusted "
                                     "clients from the control plane and delete the key.",
                           .details = {printable_text(key, kShownKeyBytesMax)}});
        }
        if (!first.vote_error.empty()) {
            out.push_back(
                {.id = {"state_directory_unwritable", group.name},
                 .what = "Group " + group.name +
                         ": this member cannot store its vote, so it does not count toward a majority",
                 .action = kVoteStorageAdvice,
                 .details = {first.vote_error}});
        }
        check_standby(out, first);
        check_voters(out, group, leadership.members(group.name));
    }
}

void add_position_alerts(std::vector<Alert>& out, const Leadership::View& group) {
    if (!group.loss.empty()) {
        out.push_back({.id = {"leader_position_decreased", group.group},
                       .what = "Group " + group.group + ": " + group.loss,
                       .action = "Check the service's storage, and restore its data from a replica that has "
                                 "those writes. If no writes are missing, make its health check and reads "
                                 "report the current position. Later drops in position renew this alert, but "
                                 "it shows the positions from the last drop that ended a leader's term."});
    }
    if (group.gap) {
        out.push_back({.id = {"leader_missing_writes", group.group},
                       .what = "Group " + group.group + ": " + describe(*group.gap),
                       .action = "Save the former leader's data before you reattach it, and recover the "
                                 "missing writes from it."});
    }
    if (group.deadlock) {
        out.push_back({.id = {"all_replicas_lagging", group.group},
                       .what = "Group " + group.group + ": " + describe(*group.deadlock),
                       .action = remedy(*group.deadlock, group.group)});
    }
    if (group.awaited) {
        out.push_back({.id = {"group_awaiting_replica", group.group},
                       .what = "Group " + group.group + ": " + describe(*group.awaited),
                       .action = remedy(*group.awaited, group.group)});
    }
}

void add_token_alert(std::vector<Alert>& out, const Leadership::View& group) {
    if (group.token_doubt.empty()) return;
    out.push_back({.id = {"group_clocks_disagree", group.group},
                   .what = "Group " + group.group + ": the members' clocks did not agree, so fencing token " +
                           std::to_string(group.token) + " may be too low",
                   .action = std::string(kTokenDoubtAdvice),
                   .details = {group.token_doubt}});
}

}  // namespace outrider::proxy
