#include "base/budget.h"

#include <gtest/gtest.h>

namespace outrider {
namespace {

using namespace std::chrono_literals;

class TwoWorkersBudget : public testing::Test {
  protected:
    using Level = Budget::Level;
    TwoWorkersBudget() {
        first.join(shared);
        second.join(shared);
    }

    Budget::Shared shared{16'000, 2};
    Budget first;
    Budget second;
};

TEST_F(TwoWorkersBudget, WatermarksCountTheBytesOfAllWorkers) {
    for (const auto& [level, mark] : {std::pair{Level::kHalfFull, 8'000U},
                                      {Level::kEviction, 12'000U},
                                      {Level::kNearlyFull, 14'000U},
                                      {Level::kFull, 16'000U}}) {
        Charge held;
        held.set(first, mark);
        EXPECT_FALSE(second.above(level));
        EXPECT_TRUE(second.above(level, 1));
        EXPECT_EQ(second.bytes(), 0);
    }
    EXPECT_EQ(first.bytes(), 0);
    EXPECT_EQ(shared.peak_bytes, 16'000);
}

TEST_F(TwoWorkersBudget, WindowsNarrowAtAThirdOfTheBudgetLeftByIdleConnections) {
    for (const auto& [fixed, buffered] : {std::pair{0U, 4'000U}, {6'000U, 2'000U}, {12'000U, 0U}}) {
        FixedCharge idle;
        Charge buffers;
        idle.set(first, fixed);
        buffers.set(first, buffered);
        EXPECT_FALSE(second.narrows_windows());
        EXPECT_TRUE(second.narrows_windows(1));
        EXPECT_EQ(first.bytes(), fixed + buffered);
    }
    EXPECT_EQ(shared.fixed_bytes, 0);
}

TEST_F(TwoWorkersBudget, RetryBuffersHaveTheirShareUntilTheBudgetIsNearlyFull) {
    first.add_bytes(12'000);
    EXPECT_TRUE(first.add_retry_bytes(2'000));
    EXPECT_FALSE(second.add_retry_bytes(1));
    first.add_bytes(3'000);
    EXPECT_TRUE(first.add_retry_bytes(-2'000));
    EXPECT_FALSE(second.add_retry_bytes(1));
}

TEST_F(TwoWorkersBudget, PerWorkerDriftIsBounded) {
    first.add_bytes(1);
    for (int i = 0; i < 125; ++i)
        first.add_bytes(1);
    EXPECT_EQ(shared.bytes, 1);
    first.add_bytes(1);
    EXPECT_EQ(shared.bytes, 127);
}

TEST_F(TwoWorkersBudget, UpstreamSocketsShareTheDescriptorLimitWithClients) {
    shared.sockets_max = 1000;
    first.add_sockets(300);
    shared.client_connections = 600;
    EXPECT_FALSE(second.sockets_scarce());
    shared.client_connections = 601;
    EXPECT_TRUE(second.sockets_scarce());
    EXPECT_TRUE(second.admits_parallel_request());
}

TEST_F(TwoWorkersBudget, ParallelRequestsEndAt13SixteenthsOfTheDescriptorsOr7EighthsOfTheMemory) {
    shared.sockets_max = 1000;
    shared.client_connections = 840;
    first.add_sockets(130);
    EXPECT_TRUE(first.admits_parallel_request(14'000));
    EXPECT_FALSE(first.admits_parallel_request(14'001));
    first.add_sockets(1);
    EXPECT_FALSE(first.admits_parallel_request());
}

TEST_F(TwoWorkersBudget, AShortageReachesAllWorkersAndExpires) {
    const Instant now{1h};
    EXPECT_FALSE(second.in_shortage(now));
    first.record_shortage(now);
    EXPECT_TRUE(second.in_shortage(now + 5s));
    EXPECT_FALSE(second.in_shortage(now + 6s));
}

// The loop of a control-plane node has such a budget.
TEST(LoneBudget, RefusesParallelRequestsNear512MiB) {
    const Budget budget;
    EXPECT_TRUE(budget.admits_parallel_request(448 << 20));
    EXPECT_FALSE(budget.admits_parallel_request((448 << 20) + 1));
}

}  // namespace
}  // namespace outrider
