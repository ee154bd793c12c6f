#include "control/node/peers/log_throttle.h"

#include <gtest/gtest.h>

namespace outrider::node::log_throttle_test {
namespace {

using namespace std::chrono_literals;

constexpr Instant kStart{100s};

TEST(LogThrottle, LogsAtOnceAndAgainAfterTheInterval) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.due("refused", kStart));
    EXPECT_FALSE(complaints.due("refused", kStart));
    EXPECT_FALSE(complaints.due("refused", kStart + LogThrottle::kRepeatAfter - 1ns));
    EXPECT_TRUE(complaints.due("refused", kStart + LogThrottle::kRepeatAfter));
    EXPECT_FALSE(complaints.due("refused", kStart + LogThrottle::kRepeatAfter + 1ns));
}

TEST(LogThrottle, AlternatingMessagesAreLoggedOnceEach) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.due("refused", kStart));
    EXPECT_TRUE(complaints.due("silent", kStart + 1s));
    EXPECT_FALSE(complaints.due("refused", kStart + 2s));
    EXPECT_FALSE(complaints.due("silent", kStart + 3s));
}

TEST(LogThrottle, ARecurringProblemIsLoggedAfterRecovery) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.due("refused", kStart));
    complaints.clear();
    EXPECT_TRUE(complaints.due("refused", kStart));
}

TEST(LogThrottle, BoundsTheLinesPerInterval) {
    LogThrottle complaints;
    for (std::size_t i = 0; i < LogThrottle::kProblemsMax; ++i)
        EXPECT_TRUE(complaints.due(std::to_string(i), kStart));
    EXPECT_FALSE(complaints.due("one more", kStart));
    EXPECT_TRUE(complaints.due("one more", kStart + LogThrottle::kRepeatAfter));
}

}  // namespace
}  // namespace outrider::node::log_throttle_test
