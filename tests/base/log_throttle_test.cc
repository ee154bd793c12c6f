#include "base/log_throttle.h"

#include <gtest/gtest.h>

namespace outrider::log_throttle_test {
namespace {

using namespace std::chrono_literals;

constexpr Instant kStart{100s};

TEST(LogThrottle, LogsAtOnceAndAgainAfterTheInterval) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.allows(kStart, "refused"));
    EXPECT_FALSE(complaints.allows(kStart, "refused"));
    EXPECT_FALSE(complaints.allows(kStart + LogThrottle::kRepeatAfter - 1ns, "refused"));
    EXPECT_TRUE(complaints.allows(kStart + LogThrottle::kRepeatAfter, "refused"));
    EXPECT_FALSE(complaints.allows(kStart + LogThrottle::kRepeatAfter + 1ns, "refused"));
}

TEST(LogThrottle, AlternatingMessagesAreLoggedOnceEach) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.allows(kStart, "refused"));
    EXPECT_TRUE(complaints.allows(kStart + 1s, "silent"));
    EXPECT_FALSE(complaints.allows(kStart + 2s, "refused"));
    EXPECT_FALSE(complaints.allows(kStart + 3s, "silent"));
}

TEST(LogThrottle, ARecurringProblemIsLoggedAfterRecovery) {
    LogThrottle complaints;
    EXPECT_TRUE(complaints.allows(kStart, "refused"));
    complaints.clear();
    EXPECT_TRUE(complaints.allows(kStart, "refused"));
}

TEST(LogThrottle, BoundsTheLinesPerInterval) {
    LogThrottle complaints;
    for (std::size_t i = 0; i < LogThrottle::kProblemsMax; ++i)
        EXPECT_TRUE(complaints.allows(kStart, std::to_string(i)));
    EXPECT_FALSE(complaints.allows(kStart, "one more"));
    EXPECT_TRUE(complaints.allows(kStart + LogThrottle::kRepeatAfter, "one more"));
}

}  // namespace
}  // namespace outrider::log_throttle_test
