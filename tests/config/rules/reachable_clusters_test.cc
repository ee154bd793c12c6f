#include "config/rules/reachable_clusters.h"

#include <string>

#include <gtest/gtest.h>

namespace outrider::config::reachable_clusters_test {
namespace {

TEST(ReachableClusters, OmitsWeightZeroShadowedRoutesAndUnreferencedClusters) {
    Settings settings;
    for (const char* name : {"green", "idle", "shadowed", "outbound", "unreferenced"})
        settings.clusters.emplace_back().name = name;
    const auto add_route = [&](const char* listener, std::vector<WeightedCluster> clusters) {
        RouteSettings& route = settings.routes.emplace_back();
        route.listener = listener;
        route.clusters = std::move(clusters);
    };
    add_route("in", {{"idle", 0}, {"green", 1}});
    add_route("in", {{"shadowed", 1}});
    add_route("out", {{"outbound", 1}});
    // A route without a cluster, such as a redirect, shadows too.
    add_route("closed", {});
    add_route("closed", {{"shadowed", 1}});
    std::string found;
    for (const ReachableCluster& one : reachable_clusters(settings))
        found += one.route->listener + ":" + one.cluster->name + " ";
    EXPECT_EQ(found, "in:green out:outbound ");
}

}  // namespace
}  // namespace outrider::config::reachable_clusters_test
