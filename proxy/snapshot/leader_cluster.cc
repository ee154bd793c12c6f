#include "proxy/snapshot/leader_cluster.h"

#include <algorithm>
#include <cstdint>

#include "base/contains.h"
#include "config/rules/tls_modes.h"

namespace outrider::proxy {

namespace {

bool uses(const config::RouteSettings& route, const config::ClusterSettings& cluster) {
    return contains(route.clusters, cluster.name, &config::WeightedCluster::name);
}

// Returns how long a working leader's sidecar may send nothing: through its own wait, and through all its
// attempts. Duration::max() means no limit.
Duration silence_max(const config::RouteSettings& route, const config::ClusterSettings& cluster) {
    if (cluster.read_timeout == Duration(0)) return Duration::max();
    const Duration wait = std::max(route.timeout, config::RouteSettings{}.timeout);
    return wait + cluster.read_timeout * route.retry.value_or(config::RetrySettings{}).attempts;
}

config::ClusterSettings cluster_for(const config::LeadershipSettings& group,
                                    const config::Settings& settings) {
    config::ClusterSettings out;
    out.name = leader_cluster(group.name);
    out.limits.hold = config::hold_of(group);
    // Clients may share these connections, because the leader's sidecar keeps their
    // requests apart (Call::stream_options).
    out.reuse = config::Reuse::kAlways;

    std::vector<std::uint32_t> bounds;
    Duration silence{};
    for (const config::RouteSettings& route : settings.routes) {
        if (route.leader_guard != group.name) continue;
        if (config::listener_tls(settings, route) != tls::Mode::kOff) out.tls = config::member_tls(settings);
        for (const config::ClusterSettings& cluster : settings.clusters) {
            if (!uses(route, cluster)) continue;
            bounds.push_back(cluster.limits.max_pending);
            silence = std::max(silence, silence_max(route, cluster));
        }
    }

    out.read_timeout = silence == Duration::max() ? Duration(0) : silence;
    std::sort(bounds.begin(), bounds.end());
    // A bound of 0 means no limit.
    if (!bounds.empty()) out.limits.max_pending = bounds.front() == 0 ? 0 : bounds.back();
    return out;
}

}  // namespace

std::vector<config::ClusterSettings> leader_clusters(const config::Settings& settings) {
    std::vector<config::ClusterSettings> out;
    for (const config::LeadershipSettings& group : settings.leadership) {
        const auto guarded = [&](const config::RouteSettings& route) {
            return route.leader_guard == group.name;
        };
        if (std::ranges::any_of(settings.routes, guarded)) out.push_back(cluster_for(group, settings));
    }
    return out;
}

}  // namespace outrider::proxy
