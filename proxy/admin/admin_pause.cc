// /pause serves `outrider pause`, which begins a pause, renews it while its command runs, and releases it.
#include <algorithm>
#include <set>
#include <sstream>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/units.h"
#include "proxy/admin/admin.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {

AdminReply pause_reply(const Snapshot& snapshot, const Pauses::Pause* pause) {
    if (pause == nullptr) return admin_problem(404, "no such pause; the sidecar may have restarted");
    const auto awaits_check = [&](const config::ClusterSettings& cluster) {
        return cluster.health && cluster.health->kind != config::HealthKind::kTcp &&
               contains(pause->clusters, cluster.name);
    };
    return json_reply({{"id", pause->id},
                       {"state", std::string(pause_state_name(pause->progress.state()))},
                       {"clusters", pause->clusters},
                       {"downloads", pause->downloads},
                       {"health_check", std::ranges::any_of(snapshot.settings.clusters, awaits_check)}});
}

std::vector<std::string> distinct_names(const std::string& list) {
    std::set<std::string> names;
    std::istringstream in(list);
    for (std::string name; std::getline(in, name, ',');)
        names.insert(name);
    return {names.begin(), names.end()};
}

}  // namespace

AdminReply Admin::begin_pause(const AdminRequest& request) {
    const std::string text = query_parameter(request.query, "timeout");
    const Result<Duration> timeout = parse_duration(text.empty() ? "60s" : text);
    if (!timeout || *timeout <= Duration(0) || *timeout > std::chrono::hours(1))
        return admin_problem(400, "the timeout must be a duration above 0 and up to 1h, for example 60s");

    const std::string names = query_parameter(request.query, "cluster");
    Pauses& pauses = server_.pauses();
    const auto chosen = pauses.choose_clusters(distinct_names(percent_decoded(names).value_or(names)));
    if (!chosen) return admin_problem(400, chosen.error().message);
    if (server_.draining()) return admin_problem(409, "the sidecar is draining");
    if (const Pauses::Pause* const other = pauses.current()) {
        const auto left =
            std::chrono::ceil<std::chrono::seconds>(other->progress.deadline() - uv::read_clock());
        return admin_problem(409, "another pause is in progress, since " + rfc3339(other->since) +
                                      " and for at most " + std::to_string(left.count()) +
                                      " s more; if the service is down, start it without a pause");
    }
    // A paused cluster is not probed, so check the service one last time. Readiness uses this result until
    // the pause ends.
    server_.check_application();
    return pause_reply(server_.snapshot(), &pauses.begin(*chosen, *timeout));
}

AdminReply Admin::renew_pause(const AdminRequest& request) {
    return pause_reply(server_.snapshot(),
                       server_.pauses().on_client_event(request.parameters[0], PauseEvent::kRenewed));
}

AdminReply Admin::release_pause(const AdminRequest& request) {
    return pause_reply(server_.snapshot(),
                       server_.pauses().on_client_event(request.parameters[0], PauseEvent::kReleased));
}

}  // namespace outrider::proxy
