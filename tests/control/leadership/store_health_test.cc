#include "control/leadership/store_health.h"

#include <gtest/gtest.h>

namespace outrider::leadership::store_health_test {
namespace {

using namespace std::chrono_literals;

constexpr Instant kStart{100s};

TEST(StoreHealth, BothVerdictsNeedFiveSecondsOfEqualResults) {
    for (const bool passed : {true, false}) {
        StoreHealth health;
        health.on_probe(!passed, kStart - 1s);
        for (Instant now = kStart; now < kStart + 5s; now += 1s) {
            health.on_probe(passed, now);
            EXPECT_EQ(health.state(now), passed ? StoreState::kUnproven : StoreState::kFailing);
        }
        health.on_probe(passed, kStart + 5s);
        EXPECT_EQ(health.state(kStart + 5s), passed ? StoreState::kWorking : StoreState::kLost);
    }
}

TEST(StoreHealth, AProbeThatHangsEndsTheProofBeforeAnotherMemberCanBeLost) {
    StoreHealth health;
    for (Instant now = kStart - 10s; now <= kStart; now += 1s)
        health.on_probe(true, now);
    EXPECT_EQ(health.state(kStart + 2s), StoreState::kWorking);
    EXPECT_EQ(health.state(kStart + 3s), StoreState::kUnproven);
    health.on_probe(true, kStart + 9s);
    EXPECT_EQ(health.state(kStart + 9s), StoreState::kUnproven);
}

}  // namespace
}  // namespace outrider::leadership::store_health_test
