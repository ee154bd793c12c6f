#include "config/forwarding.h"

#include <algorithm>
#include <map>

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

std::string tls_leader_cluster(std::string_view part) {
    return std::string(part).append("@tls").append(kLeader);
}

bool is_leader_cluster(std::string_view cluster) {
    return cluster.ends_with(kLeader);
}

tls::Mode listener_tls(const Settings& settings, const RouteSettings& route) {
    for (const ListenerSettings& listener : settings.listeners) {
        if (listener.name == route.listener) return listener.tls;
    }
    return tls::Mode::kOff;
}

tls::Mode member_tls(const Settings& settings) {
    return settings.tls && !settings.tls->ca.empty() ? tls::Mode::kMutual : tls::Mode::kPublic;
}

void add_forwarding(Settings& settings) {
    std::map<std::string, std::vector<WeightedCluster>> ways;  // by group
    for (const LeadershipSettings& group : settings.leadership) {
        const auto add = [&](auto name_of, tls::Mode mode) {
            for (const std::string& part : led_parts(group)) {
                ClusterSettings cluster;
                cluster.name = name_of(part);
                cluster.limits.hold = group.hold;
                cluster.read_timeout = Duration(0);  // the leader's sidecar has its own
                // The leader's sidecar keeps forwarded requests apart (Call::stream_options).
                cluster.reuse = Reuse::kAlways;
                cluster.tls = mode;
                ways[group.name].push_back({cluster.name, 1});
                settings.clusters.push_back(std::move(cluster));
            }
        };
        add(leader_cluster, tls::Mode::kOff);
        if (std::any_of(settings.routes.begin(), settings.routes.end(), [&](const RouteSettings& route) {
                return route.leader_guard == group.name && listener_tls(settings, route) != tls::Mode::kOff;
            }))
            add(tls_leader_cluster, member_tls(settings));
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
        route.clusters = ways[guarded.leader_guard];  // the request's partition says which
        route.forwards = guarded.leader_guard;
        settings.routes.push_back(std::move(route));
    }
}

}  // namespace outrider::config
