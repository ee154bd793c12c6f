#include "control/leadership/hybrid_clock.h"

#include <gtest/gtest.h>

namespace outrider::leadership::hybrid_clock_test {
namespace {

using namespace std::chrono_literals;

constexpr Duration kLease = 8s;  // clocks agree within 3 s
constexpr Instant kAsked{100s};
constexpr Token kNoon = 1'766'059'200'000, kHour = 3'600'000;

// Returns a clock for which the first members have replied immediately with these wall times.
MajorityClock with_replies(std::size_t members, const std::vector<Token>& walls) {
    std::vector<std::string> names{"a", "b", "c", "d", "e"};
    names.resize(members);
    MajorityClock clock(names, kLease);
    for (std::size_t i = 0; i < walls.size(); ++i)
        clock.on_reply(i, walls[i], kAsked, kAsked);
    return clock;
}

TEST(HybridClock, IsTheWallTimeUnlessAHigherTokenWasSeen) {
    HybridClock clock(7);
    EXPECT_EQ(clock.next(0), 8u);
    EXPECT_EQ(clock.next(kNoon), kNoon);
    clock.observe(kNoon);
    clock.observe(9);
    EXPECT_EQ(clock.next(kNoon), kNoon + 1);
}

TEST(HybridClock, AnyWallClockLeavesRoomForTokensToRise) {
    EXPECT_EQ(token_at({-5'000}), 0u);
    EXPECT_EQ(token_at({INT64_MAX}), kReportedTokenMax);
}

TEST(MajorityClock, IsTheSecondHighestOfThreeAndTheThirdHighestOfFive) {
    EXPECT_EQ(with_replies(1, {30}).time(kAsked), 30u);
    EXPECT_EQ(with_replies(3, {30}).time(kAsked), 0u);
    EXPECT_EQ(with_replies(3, {30, 10}).time(kAsked), 10u);
    EXPECT_EQ(with_replies(3, {30, 10, 20}).time(kAsked), 20u);
    EXPECT_EQ(with_replies(4, {30, 10, 20, 40}).time(kAsked), 20u);
    EXPECT_EQ(with_replies(5, {30, 10, 50}).time(kAsked), 10u);
    EXPECT_EQ(with_replies(5, {30, 10, 50, 20, 40}).time(kAsked), 30u);
}

TEST(MajorityClock, AdvancesBetweenTheRepliesAndTheProposal) {
    EXPECT_EQ(with_replies(3, {kNoon, kNoon}).time(kAsked + 2s), kNoon + 2'000);
}

TEST(MajorityClock, AgreesWithinThreeEighthsOfTheLease) {
    EXPECT_TRUE(with_replies(3, {kNoon, kNoon + 3'000}).agreed());
    EXPECT_FALSE(with_replies(3, {kNoon, kNoon + 3'001}).agreed());
    EXPECT_TRUE(with_replies(5, {kNoon + kHour, kNoon, 0, kNoon, kNoon}).agreed());
    EXPECT_FALSE(with_replies(5, {kNoon + kHour, kNoon, 0, kNoon}).agreed());
}

TEST(MajorityClock, SlowReplyGivesAWeakerBoundUntilAFasterOneArrives) {
    MajorityClock clock = with_replies(3, {kNoon});
    clock.on_reply(1, kNoon + 1'000, kAsked, kAsked + 4s);
    EXPECT_EQ(clock.time(kAsked + 4s), kNoon + 1'000);
    EXPECT_FALSE(clock.agreed());
    clock.on_reply(1, kNoon + 4'000, kAsked + 4s, kAsked + 4s);
    clock.on_reply(1, kNoon + 1'000, kAsked, kAsked + 5s);
    EXPECT_EQ(clock.time(kAsked + 5s), kNoon + 5'000);
    EXPECT_TRUE(clock.agreed());
}

TEST(MajorityClock, WaitsOnlyWithoutAgreement) {
    EXPECT_EQ(with_replies(3, {kNoon, kNoon}).wait_until(kAsked), std::nullopt);
    EXPECT_EQ(with_replies(3, {kNoon, kNoon + kHour}).wait_until(kAsked), kAsked + 2s);
    EXPECT_EQ(with_replies(3, {kNoon, kNoon + kHour, kNoon}).wait_until(kAsked), std::nullopt);
}

TEST(MajorityClock, AWaitOutlivesItsRound) {
    MajorityClock clock = with_replies(3, {kNoon, kNoon + kHour});
    ASSERT_EQ(clock.wait_until(kAsked), kAsked + 2s);
    clock.begin_round();
    EXPECT_EQ(clock.wait_until(kAsked + 1s), kAsked + 2s);
    EXPECT_EQ(clock.wait_until(kAsked + 2s), std::nullopt);
    EXPECT_EQ(clock.wait_until(kAsked + 1min), kAsked + 1min + 2s) << "a later election waits again";
}

TEST(MajorityClock, SkewReportNamesEachMemberAndItsClock) {
    MajorityClock clock = with_replies(3, {kNoon});
    clock.on_reply(1, kNoon + kHour + 10, kAsked, kAsked + 20ms);
    clock.on_proposed(kNoon + 20, kNoon + 20, kAsked + 20ms);
    EXPECT_EQ(clock.doubt(),
              "could not confirm that a majority of the clocks agree within 3.000 s; offsets from this "
              "sidecar's clock: "
              "a +0.000 s (+/- 0.000), b +3600.000 s (+/- 0.010), c did not reply");
}

TEST(MajorityClock, SkewReportClearsOnlyWhenTheTokenIsProvenHighEnough) {
    for (const Token wrong : {kNoon + kHour, kNoon - kHour}) {
        MajorityClock clock = with_replies(3, {kNoon, wrong});
        clock.on_proposed(clock.time(kAsked), kNoon, kAsked);
        ASSERT_NE(clock.doubt(), "");
        EXPECT_FALSE(clock.token_is_behind());
        clock.begin_round();
        for (const std::size_t member : {0u, 2u})
            clock.on_reply(member, kNoon + 60'000, kAsked + 1min, kAsked + 1min);
        EXPECT_EQ(clock.doubt().empty(), wrong > kNoon);
        EXPECT_EQ(clock.token_is_behind(), wrong < kNoon);
    }
}

}  // namespace
}  // namespace outrider::leadership::hybrid_clock_test
