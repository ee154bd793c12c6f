#include "filters/batch/split_proofs.h"

#include <numeric>

#include <gtest/gtest.h>

namespace outrider::filters {
namespace {

using namespace std::chrono_literals;

class SplitProofsTest : public testing::Test {
  protected:
    void record(const SplitProofs::Response& response) { proofs_.record(0, response, now_); }
    BatchOutcome outcome() const { return proofs_.outcome(0, now_); }
    void expect_pause(Duration pause) {
        now_ += pause - 1ns;
        EXPECT_EQ(outcome(), BatchOutcome::kUnsplittable);
        EXPECT_TRUE(proofs_.any_unsplittable(now_));
        now_ += 1ns;
        EXPECT_EQ(outcome(), BatchOutcome::kUnproven);
        EXPECT_FALSE(proofs_.any_unsplittable(now_));
    }

    SplitProofs proofs_;
    Instant now_{1h};
};

TEST_F(SplitProofsTest, ThePauseOfASafeRouteDoublesUntilASharedCallSucceeds) {
    for (const Duration pause : {1s, 2s, 4s, 8s, 16s, 32s, 60s, 60s}) {
        record({.split = true, .shared = false});
        EXPECT_EQ(outcome(), BatchOutcome::kShared);
        record({.split = false, .shared = true, .safe = true, .surplus = -1});
        expect_pause(pause);
    }
    record({.split = true, .shared = true});
    record({.split = false, .safe = true});
    expect_pause(1s);
}

TEST_F(SplitProofsTest, CallsInFlightDoNotChangeThePause) {
    record({.split = false, .safe = true});
    record({.split = false, .safe = true});
    record({.split = true, .shared = true});
    expect_pause(1s);
}

TEST_F(SplitProofsTest, PauseOfAnUnsafeRouteNeverEnds) {
    record({.split = false, .safe = false});
    now_ += 24h;
    record({.split = true});
    EXPECT_EQ(outcome(), BatchOutcome::kUnsplittable);
}

TEST_F(SplitProofsTest, MiscountsThatCouldCancelOutPauseForAnHour) {
    record({.split = false, .safe = true, .surplus = 1});
    expect_pause(1s);
    record({.split = true, .shared = true});
    record({.split = false, .safe = true, .surplus = -1});
    expect_pause(1h);
}

TEST_F(SplitProofsTest, AFullTableForgetsProofsBeforePauses) {
    record({.split = false});
    for (std::uint64_t target = 1; target <= SplitProofs::kTargetsMax; ++target)
        proofs_.record(target, {.split = true}, now_);
    EXPECT_EQ(proofs_.outcome(1, now_), BatchOutcome::kUnproven);
    EXPECT_EQ(outcome(), BatchOutcome::kUnsplittable);
    for (std::uint64_t target = 1; target <= SplitProofs::kTargetsMax; ++target)
        proofs_.record(target, {.split = false}, now_);
    EXPECT_EQ(outcome(), BatchOutcome::kUnproven);
}

TEST_F(SplitProofsTest, AFullTableKeepsSessionsAndNeverForgetsAHistoryInUse) {
    record({.split = true});
    const auto in_use = proofs_.history(0, now_);
    proofs_.history(1, now_)->gives_sessions = true;
    for (std::uint64_t target = 2; target < 3 * SplitProofs::kTargetsMax; ++target)
        proofs_.record(target, {.split = true}, now_);
    EXPECT_TRUE(proofs_.history(1, now_)->gives_sessions);
    for (std::uint64_t target = 2; target < 3 * SplitProofs::kTargetsMax; ++target)
        proofs_.record(target, {.split = false}, now_);
    EXPECT_FALSE(proofs_.history(1, now_)->gives_sessions);
    EXPECT_EQ(proofs_.history(0, now_), in_use);
    EXPECT_EQ(outcome(), BatchOutcome::kShared);
}

TEST(CommonHashes, KeepsABoundedNumber) {
    std::vector<std::uint64_t> hashes(CommonHashes::kMax + 1);
    std::iota(hashes.begin(), hashes.end(), std::uint64_t{0});
    CommonHashes common;
    common.record(hashes);
    EXPECT_TRUE(common.contains(CommonHashes::kMax - 1));
    EXPECT_FALSE(common.contains(CommonHashes::kMax));
}

}  // namespace
}  // namespace outrider::filters
