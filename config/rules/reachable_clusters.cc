#include "config/rules/reachable_clusters.h"

#include <algorithm>
#include <string_view>
#include <unordered_map>

#include "config/rules/shadowed_routes.h"
#include "config/text/syntax.h"

namespace outrider::config {

std::vector<ReachableCluster> reachable_clusters(const Settings& settings) {
    std::unordered_map<std::string_view, const ClusterSettings*> clusters;
    for (const ClusterSettings& cluster : settings.clusters)
        clusters.emplace(cluster.name, &cluster);

    std::vector<ReachableCluster> out;
    std::unordered_map<std::string_view, ShadowSearch> by_listener;
    std::size_t work = 0;
    for (const RouteSettings& route : settings.routes) {
        ShadowSearch& earlier = by_listener[route.listener];
        if (work <= kShadowWorkMax && earlier.first_shadowing(route.match, work)) continue;
        earlier.add(route.match);
        // route.clusters also lists the clusters of [route.ranges], each with weight 1.
        for (const WeightedCluster& choice : route.clusters) {
            const auto found = clusters.find(choice.name);
            if (choice.weight != 0 && found != clusters.end()) out.push_back({&route, found->second});
        }
    }
    return out;
}

bool is_local(const ClusterSettings& cluster) {
    return !cluster.discover && !cluster.endpoints.empty() &&
           std::ranges::all_of(cluster.endpoints, is_local_destination, &HostPort::host);
}

}  // namespace outrider::config
