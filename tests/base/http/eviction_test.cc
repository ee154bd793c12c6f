#include "base/http/eviction.h"

#include <gtest/gtest.h>

namespace outrider::http::eviction_test {
namespace {

using namespace std::chrono_literals;

enum Name : std::int32_t {
    kPayment,
    kWebSocket,
    kSilentUpload,
    kMobileUpload,
    kNewReader,
    kOldReader,
    kIdleConnection
};

std::vector<std::int32_t> ranked(std::size_t spared_bytes) {
    std::vector<EvictionCandidate> candidates = {
        {.stream = kNewReader, .fixed_bytes = 8'000, .buffered_bytes = 200'000},
        {.stream = kPayment, .fixed_bytes = 8'000, .waited = 50ms},
        {.stream = kSilentUpload, .fixed_bytes = 8'000, .waited = 1min},
        {.stream = kOldReader, .fixed_bytes = 8'000, .buffered_bytes = 100'000, .waited = 5s},
        {.stream = kWebSocket, .fixed_bytes = 8'000, .waited = kSilentStreamWait},
        {.stream = kMobileUpload, .fixed_bytes = 8'000, .buffered_bytes = 20'000, .waited = 3s}};
    rank_for_eviction(candidates, spared_bytes);
    std::vector<std::int32_t> names;
    names.reserve(candidates.size());
    for (const EvictionCandidate& candidate : candidates)
        names.push_back(candidate.stream);
    return names;
}

TEST(Eviction, RanksByBytesTimesWaitAndSparesRequestsWithoutBuffers) {
    EXPECT_EQ(ranked(1'000'000), (std::vector<std::int32_t>{kOldReader, kNewReader, kMobileUpload}));
}

TEST(Eviction, EvictsTheOldestWhenTooManyRequestsBufferNothing) {
    EXPECT_EQ(ranked(16'000),
              (std::vector<std::int32_t>{kOldReader, kSilentUpload, kNewReader, kMobileUpload}));
}

TEST(Eviction, IdleConnectionIsSparedForFiveSeconds) {
    const auto is_spared = [](bool is_idle, Duration waited) {
        std::vector<EvictionCandidate> one = {{.fixed_bytes = 28'000, .is_idle = is_idle, .waited = waited}};
        rank_for_eviction(one, /*spared_bytes=*/1'000'000);
        return one.empty();
    };
    EXPECT_TRUE(is_spared(/*is_idle=*/true, 4999ms));
    EXPECT_FALSE(is_spared(/*is_idle=*/true, 5s));
    EXPECT_TRUE(is_spared(/*is_idle=*/false, 1h));
}

TEST(Eviction, LongIdleConnectionLeavesTheAllowanceToOthers) {
    std::vector<EvictionCandidate> candidates = {
        {.stream = kSilentUpload, .fixed_bytes = 8'000, .waited = 1min},
        {.stream = kIdleConnection, .fixed_bytes = 8'000, .is_idle = true, .waited = 10s}};
    rank_for_eviction(candidates, /*spared_bytes=*/8'000);
    ASSERT_EQ(candidates.size(), 1U);
    EXPECT_EQ(candidates.front().stream, kIdleConnection);
}

TEST(Eviction, LessIsSparedBesideMemoryThatCannotBeEvicted) {
    const std::vector<EvictionCandidate> idle = {{.fixed_bytes = 500}, {.fixed_bytes = 300}};
    EXPECT_EQ(bytes_to_spare(idle, /*used_bytes=*/1'300, /*share_bytes=*/1'600), 800U);
    EXPECT_EQ(bytes_to_spare(idle, /*used_bytes=*/1'600, /*share_bytes=*/1'600), 500U);
}

TEST(Eviction, AQuarterIsSparedHoweverFullTheBudgetIs) {
    EXPECT_EQ(bytes_to_spare({}, /*used_bytes=*/5'000, /*share_bytes=*/1'600), 400U);
}

TEST(Eviction, CandidatesMayClaimMoreThanTheBudgetCounts) {
    EXPECT_EQ(bytes_to_spare({{.buffered_bytes = 2'000}}, /*used_bytes=*/1'300, /*share_bytes=*/1'600), 800U);
}

}  // namespace
}  // namespace outrider::http::eviction_test
