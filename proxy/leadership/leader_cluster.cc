#include "proxy/leadership/leader_cluster.h"

#include <algorithm>
#include <cstdint>

#include "config/tls_modes.h"

namespace outrider::proxy {

namespace {

bool uses(const config::RouteSettings& route, const config::ClusterSettings& cluster) {
    return std::any_of(route.clusters.begin(), route.clusters.end(),
                       [&](const config::WeightedCluster& choice) { return choice.name == cluster.name; });
}

config::ClusterSettings cluster_for(const config::LeadershipSettings& group,
                                    const config::Settings& settings) {
    config::ClusterSettings out;
    out.name = leader_cluster(group.name);
    out.limits.hold = group.hold;
    // The leader's sidecar applies its own read timeout.
    out.read_timeout = Duration(0);
    // The leader's sidecar keeps forwarded requests apart (Call::stream_options).
    out.reuse = config::Reuse::kAlways;
    std::vector<std::uint32_t> bounds;
    for (const config::RouteSettings& route : settings.routes) {
        if (route.leader_guard != group.name) continue;
        if (config::listener_tls(settings, route) != tls::Mode::kOff) out.tls = config::member_tls(settings);
        for (const config::ClusterSettings& cluster : settings.clusters) {
            if (uses(route, cluster)) bounds.push_back(cluster.limits.max_pending);
        }
    }
    std::sort(bounds.begin(), bounds.end());
    // A bound of 0 means no limit.
    if (!bounds.empty()) out.limits.max_pending = bounds.front() == 0 ? 0 : bounds.back();
    return out;
}

}  // namespace

std::vector<config::ClusterSettings> leader_clusters(const config::Settings& settings) {
    std::vector<config::ClusterSettings> out;
    for (const config::LeadershipSettings& group : settings.leadership)
        out.push_back(cluster_for(group, settings));
    return out;
}

}  // namespace outrider::proxy
