// Says which clusters a route can send a request to. Readiness, leadership and `outrider pause` all ask here,
// so a cluster that gets no request changes none of them.
#pragma once

#include <vector>

#include "config/settings/settings.h"

namespace outrider::config {

// Both members point into the settings.
struct ReachableCluster {
    const RouteSettings* route;
    const ClusterSettings* cluster;
};

// Lists each route with each of its clusters, in file order. It leaves out a cluster with weight 0, and a
// route that an earlier route shadows. Beyond kShadowWorkMax, no route counts as shadowed.
std::vector<ReachableCluster> reachable_clusters(const Settings& settings);

// True if all endpoints are on loopback or Unix sockets. The application is each such cluster that a route
// can reach.
bool is_local(const ClusterSettings& cluster);

}  // namespace outrider::config
