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
    for (const auto& [level, mark] : {std::pair{Level::kOptional, 8'000U},
                                      {Level::kStalled, 12'000U},
                                      {Level::kNewStream, 13'000U},
                                      {Level::kStream, 14'000U},
                                      {Level::kBody, 16'000U}}) {
        Charge held;
        Charge more;
        ASSERT_TRUE(held.try_set(first, mark, level));
        EXPECT_FALSE(second.above(level));
        EXPECT_TRUE(second.above(level, 1));
        EXPECT_FALSE(more.try_set(second, 1, level));
        EXPECT_EQ(second.bytes(), 0);
    }
    EXPECT_EQ(first.bytes(), 0);
}

TEST_F(TwoWorkersBudget, AChargeMayShrinkWhileTheBudgetIsFull) {
    Charge charge;
    charge.set(first, 50'000);
    EXPECT_FALSE(charge.try_set(first, 50'001, Level::kBody));
    EXPECT_TRUE(charge.try_set(first, 40'000, Level::kOptional));
    EXPECT_EQ(first.bytes(), 40'000);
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
    EXPECT_FALSE(second.above(Level::kStalled));
    shared.client_connections = 601;
    EXPECT_TRUE(second.above(Level::kStalled));
    EXPECT_FALSE(second.above(Level::kNewStream));
}

TEST_F(TwoWorkersBudget, AShortageReachesAllWorkersAndExpires) {
    const Instant now{1h};
    EXPECT_FALSE(second.in_shortage(now));
    first.record_shortage(now);
    EXPECT_TRUE(second.in_shortage(now + 5s));
    EXPECT_FALSE(second.in_shortage(now + 6s));
}

}  // namespace
}  // namespace outrider
