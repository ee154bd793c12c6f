// Tests that max_requests and max_pending count one cluster's requests on all workers, and nothing else.
#include <atomic>
#include <memory>
#include <vector>

#include <gtest/gtest.h>

#include "proxy/upstream/upstream.h"

namespace outrider::proxy::cluster_limits_test {
namespace {

class IdleWaiter final : public Waiter {
    void on_may_start() override {}
};

class ClusterLimitsTest : public ::testing::Test {
  protected:
    static constexpr unsigned kWorkers = 2;

    ClusterLimitsTest() {
        settings_.limits.max_requests = 1;
        settings_.limits.max_pending = 2;
        ClusterMetrics metrics;
        metrics.in_flight = metrics.pending = &gauge_;
        entry_.settings = &settings_;
        entry_.metrics.assign(kWorkers, metrics);
        entry_.health = std::make_shared<ClusterHealth>("app", [](const std::string&) {});
        entry_.requests = std::make_shared<SharedCount::Cells>(kWorkers);
        entry_.pending = std::make_shared<SharedCount::Cells>(kWorkers);
    }
    Ref<WorkerCluster> cluster_of(unsigned worker) {
        Ref<WorkerCluster> cluster(new WorkerCluster(loop_, scratch_, random_, sockets_, "app"));
        cluster->configure(entry_, worker, 100);
        const EndpointAddress address{"10.0.0.1:80", uv::SocketAddress::parse("10.0.0.1", 80).value(),
                                      nullptr};
        cluster->set_endpoints(std::make_shared<std::vector<EndpointAddress>>(1, address));
        return cluster;
    }
    static Admission admit(WorkerCluster& cluster) {
        Ref<Endpoint> endpoint;
        return cluster.admit(0, nullptr, config::Protocol::kHttp1, nullptr, endpoint);
    }

    uv::Loop loop_;
    http::ParserScratch scratch_;
    Random random_{1};
    std::atomic<std::size_t> reserved_idle_max_{1};
    UpstreamSockets sockets_{.reserved_idle = ReservedIdle(reserved_idle_max_)};
    config::ClusterSettings settings_;
    Gauge gauge_;
    ClusterEntry entry_;
};

// Clusters share their gauges once the registry's limit on label values is exceeded.
TEST_F(ClusterLimitsTest, AGaugeThatCountsOtherClustersChangesNoLimit) {
    const Ref<WorkerCluster> cluster = cluster_of(0);
    gauge_.set(1000);
    EXPECT_EQ(admit(*cluster), Admission::kYes);
    IdleWaiter waiter;
    EXPECT_TRUE(cluster->wait(waiter, Admission::kConnectionsBusy));
}

TEST_F(ClusterLimitsTest, MaxPendingCountsTheWaitersOfAllWorkers) {
    const Ref<WorkerCluster> one = cluster_of(0), other = cluster_of(1);
    IdleWaiter first, second, third;
    EXPECT_TRUE(one->wait(first, Admission::kConnectionsBusy));
    EXPECT_TRUE(other->wait(second, Admission::kConnectionsBusy));
    EXPECT_FALSE(one->wait(third, Admission::kConnectionsBusy));
    other->stop_waiting(second);
    EXPECT_TRUE(one->wait(third, Admission::kConnectionsBusy));
}

// A cluster that is removed and added again gets new cells, while its old requests may still be in flight.
TEST_F(ClusterLimitsTest, AWorkerTakesItsCountToNewCells) {
    const Ref<WorkerCluster> cluster = cluster_of(0);
    SharedCount other_worker;
    other_worker.attach(std::make_shared<SharedCount::Cells>(kWorkers), 1);
    other_worker.increment();
    EXPECT_EQ(admit(*cluster), Admission::kYes);
    other_worker.attach(entry_.requests, 1);
    EXPECT_EQ(admit(*cluster), Admission::kRequestsBusy);
    other_worker.decrement();
    EXPECT_EQ(admit(*cluster), Admission::kYes);
}

}  // namespace
}  // namespace outrider::proxy::cluster_limits_test
