#include "config/forwarding.h"

namespace outrider::config {

namespace {
constexpr std::string_view kLeader = "@leader";
}

std::vector<std::string> led_parts(const LeadershipSettings& group) {
    if (group.partitions == 0) return {group.name};
    std::vector<std::string> out;
    for (std::uint32_t i = 0; i < group.partitions; ++i)
        out.push_back(group.name + "/" + std::to_string(i));
    return out;
}

std::string leader_cluster(std::string_view part) {
    return std::string(part).append(kLeader);
}

bool is_leader_cluster(std::string_view cluster) {
    return cluster.ends_with(kLeader);
}

void add_forwarding(Settings& settings) {
    for (const LeadershipSettings& group : settings.leadership) {
        for (const std::string& part : led_parts(group)) {
            ClusterSettings cluster;
            cluster.name = leader_cluster(part);
            cluster.limits.hold = group.hold;
            cluster.read_timeout = Duration(0);  // the leader's sidecar has its own
            settings.clusters.push_back(std::move(cluster));
        }
    }
    const std::size_t count = settings.routes.size();
    for (std::size_t i = 0; i < count; ++i) {
        const RouteSettings& guarded = settings.routes[i];
        if (guarded.leader_guard.empty()) continue;
        RouteSettings route;
        route.name = guarded.name + std::string(kLeader);
        route.listener = guarded.listener;
        route.timeout = guarded.timeout;
        route.timeout_given = guarded.timeout_given;
        route.safe = guarded.safe;
        for (const LeadershipSettings& group : settings.leadership) {
            if (group.name != guarded.leader_guard) continue;
            for (const std::string& part : led_parts(group))  // the request's partition says which
                route.clusters.push_back({leader_cluster(part), 1});
        }
        route.forwards = guarded.leader_guard;
        settings.routes.push_back(std::move(route));
    }
}

}  // namespace outrider::config
