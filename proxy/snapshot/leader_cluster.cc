#include "proxy/snapshot/leader_cluster.h"

#include <algorithm>
#include <cstdint>
#include <optional>

#include "base/contains.h"
#include "config/rules/tls_modes.h"

namespace outrider::proxy {

namespace {

bool uses(const config::RouteSettings& route, const config::ClusterSettings& cluster) {
    return contains(route.clusters, cluster.name, &config::WeightedCluster::name);
}

// Returns the longest time that a healthy leader's sidecar may take to respond: the time that the request
// waits in that sidecar, plus the read timeouts of all its attempts. Duration::max() means no limit.
Duration silence_max(const config::RouteSettings& route, const config::ClusterSettings& cluster) {
    if (cluster.read_timeout == Duration(0)) return Duration::max();
    // The route's timeout limits how long the request waits in the leader's sidecar. Use the default timeout
    // instead if that is larger. This covers a timeout of 0, which means "unlimited" and gives no usable
    // bound. It does no harm with a short timeout, because that timeout ends the request anyway.
    const Duration wait = std::max(route.timeout_or_default(), route.default_timeout);
    return wait + cluster.read_timeout_or_default() * route.retry.value_or(config::RetrySettings{}).attempts;
}

// A limit of 0 means no limit.
std::uint32_t looser_limit(std::uint32_t a, std::uint32_t b) {
    return a == 0 || b == 0 ? 0 : std::max(a, b);
}

config::ClusterSettings cluster_for(const config::LeadershipSettings& group,
                                    const config::Settings& settings) {
    config::ClusterSettings out;
    out.name = leader_cluster(group.name);
    out.limits.hold = config::hold_of(group);
    // Sharing a connection among clients is normally risky, because a service that sends an extra response
    // would deliver it to the wrong client. These connections end at the leader's sidecar, not at a service,
    // so they are safe to share. That sidecar in turn knows that they carry many clients, and keeps those
    // clients apart on its connections to the service (Call::stream_options).
    out.reuse = config::Reuse::kAlways;

    std::optional<std::uint32_t> max_pending;
    Duration silence{};
    for (const config::RouteSettings& route : settings.routes) {
        if (route.leader_guard != group.name) continue;
        if (config::listener_tls(settings, route) != tls::Mode::kOff) out.tls = config::member_tls(settings);
        for (const config::ClusterSettings& cluster : settings.clusters) {
            if (!uses(route, cluster)) continue;
            const std::uint32_t limit = cluster.limits.max_pending;
            max_pending = max_pending ? looser_limit(*max_pending, limit) : limit;
            silence = std::max(silence, silence_max(route, cluster));
        }
    }

    out.default_read_timeout = silence == Duration::max() ? Duration(0) : silence;
    if (max_pending) out.limits.max_pending = *max_pending;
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
