// Tests the settings of the cluster through which a follower reaches its leader.
#include "proxy/snapshot/leader_cluster.h"

#include <gtest/gtest.h>

namespace outrider::proxy::leader_cluster_test {
namespace {

using namespace std::chrono_literals;

TEST(LeaderCluster, LimitsSilenceToWhatTheLeaderMayNeed) {
    config::Settings settings;
    settings.leadership.emplace_back().name = "group";
    config::ClusterSettings& cluster = settings.clusters.emplace_back();
    cluster.name = "app";
    config::RouteSettings& route = settings.routes.emplace_back();
    route.leader_guard = "group";
    route.clusters = {{"app", 1}};
    route.retry.emplace().attempts = 2;
    const auto silence = [&] { return leader_clusters(settings).front().read_timeout_or_default(); };
    EXPECT_EQ(silence(), 15min);
    route.timeout = 1h;
    EXPECT_EQ(silence(), 70min);
    cluster.read_timeout = 0s;
    EXPECT_EQ(silence(), 0s);
}

}  // namespace
}  // namespace outrider::proxy::leader_cluster_test
