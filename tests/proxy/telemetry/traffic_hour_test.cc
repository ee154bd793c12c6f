#include "proxy/telemetry/traffic_hour.h"

#include <gtest/gtest.h>

#include "proxy/telemetry/traffic_minute.h"

namespace outrider::proxy::traffic_hour_test {
namespace {
using namespace std::chrono_literals;

constexpr Instant kStart{1000s};

// Returns counts for `requests` requests of 3 ms each, of which `failures` failed.
OutcomeCounts counts(std::uint64_t requests, std::uint64_t failures = 0) {
    OutcomeCounts out;
    out.durations[Histogram::bucket_of(3'000'000)] = requests;
    out.by_outcome = {requests - failures, 0, 0, failures};
    return out;
}

TEST(TrafficHour, PointHoldsTheDeltaSinceThePreviousOne) {
    TrafficHour hour(kStart, counts(100, 10));
    hour.sample(kStart + 5s, counts(140, 12));
    hour.sample(kStart + 10s, counts(141, 12));
    const std::int64_t last = hour.last();
    EXPECT_EQ(last, TrafficHour::number(kStart + 10s));
    EXPECT_EQ(hour.point(last - 1).requests, 40u);
    EXPECT_EQ(hour.point(last - 1).failures, 2u);
    EXPECT_EQ(hour.point(last).requests, 1u);
    EXPECT_EQ(hour.point(last - 2).requests, 0u);  // before the first
    EXPECT_EQ(hour.point(last + 1).requests, 0u);
}

TEST(TrafficHour, ASampleThatComesTooEarlyLosesNothing) {
    TrafficHour hour(kStart, {});
    hour.sample(kStart + 5s, counts(1));
    hour.sample(kStart + 6s, counts(3));
    hour.sample(kStart + 10s, counts(4));
    EXPECT_EQ(hour.point(hour.last() - 1).requests, 1u);
    EXPECT_EQ(hour.point(hour.last()).requests, 3u);
}

TEST(TrafficHour, PointsThatWereNotSampledAreZero) {
    TrafficHour hour(kStart, {});
    for (int i = 1; i <= 720; ++i)
        hour.sample(kStart + i * 5s, counts(static_cast<std::uint64_t>(i)));
    hour.sample(kStart + 725 * 5s, counts(1000));
    EXPECT_EQ(hour.point(hour.last()).requests, 280u);
    for (int back = 1; back < 5; ++back)
        EXPECT_EQ(hour.point(hour.last() - back).requests, 0u);
    EXPECT_EQ(hour.point(hour.last() - 5).requests, 1u);
}

TEST(TrafficHour, KeepsAnHourAndNoMore) {
    TrafficHour hour(kStart, {});
    for (int i = 1; i <= 1000; ++i)
        hour.sample(kStart + i * 5s, counts(static_cast<std::uint64_t>(i)));
    EXPECT_EQ(hour.point(hour.last() - 719).requests, 1u);
    EXPECT_EQ(hour.point(hour.last() - 720).requests, 0u);
}

TEST(TrafficHour, APauseOfHoursForgetsAllPoints) {
    TrafficHour hour(kStart, {});
    for (int i = 1; i <= 720; ++i)
        hour.sample(kStart + i * 5s, counts(static_cast<std::uint64_t>(i)));
    hour.sample(kStart + 10h, counts(721));
    std::uint64_t sum = 0;
    for (int back = 0; back < 720; ++back)
        sum += hour.point(hour.last() - back).requests;
    EXPECT_EQ(sum, 1u);
}

TEST(TrafficMinute, AMinuteIsTheLastTwelveSamples) {
    TrafficMinute minute;
    minute.sample(1, {counts(8)});
    EXPECT_EQ(minute.counts().outcomes.requests(), 8u);
    for (std::uint64_t i = 2; i <= 20; ++i)
        minute.sample(static_cast<std::int64_t>(i), {counts(7 + i, i)});
    EXPECT_EQ(minute.counts().outcomes.requests(), 12u);
    EXPECT_EQ(minute.counts().outcomes.failures(), 12u);
    minute.sample(31, {counts(27, 20)});
    EXPECT_EQ(minute.counts().outcomes.failures(), 1u);
    minute.sample(32, {counts(27, 20)});
    EXPECT_EQ(minute.counts(), TrafficCounts{});
}

TEST(TrafficMinute, DecreasingTotalCountsAsZero) {
    TrafficMinute minute;
    minute.sample(1, {.retries_refused = 5});
    minute.sample(20, {});
    EXPECT_EQ(minute.counts().retries_refused, 0u);
}

TEST(OutcomeCounts, QuantilesLieWithinTheirBucket) {
    OutcomeCounts some{.longest = 1s};
    EXPECT_EQ(some.quantile_us(0.99), 0u);
    some.durations[Histogram::bucket_of(3'000'000)] = 99;   // 2.5 to 5 ms
    some.durations[Histogram::bucket_of(700'000'000)] = 1;  // 500 ms to 1 s
    EXPECT_EQ(some.quantile_us(0.5), 3762u);
    EXPECT_EQ(some.quantile_us(0.99), 5000u);
    EXPECT_EQ(some.quantile_us(1), 1'000'000u);
    some.durations.back() = 1000;  // longer than any bound
    EXPECT_EQ(some.quantile_us(0.99), 60'000'000u);
}

TEST(TrafficMinute, APercentileIsNeverAboveTheLongestRequestOfItsMinute) {
    RouteOutcomes route(2);
    TrafficMinute minute;
    const auto p99_after = [&](std::int64_t sample, Duration took) {
        route.add(sample % 2, {.status = 200}, took);
        route.end_interval();
        minute.sample(sample, {route.read()});
        return std::chrono::microseconds(minute.counts().outcomes.quantile_us(0.99));
    };
    EXPECT_EQ(p99_after(1, 29s), 28810ms);
    EXPECT_EQ(p99_after(2, 1ms), 28620ms);
    EXPECT_EQ(p99_after(14, 11s), 10990ms);
    EXPECT_EQ(p99_after(26, 160s), 159s);
}

}  // namespace
}  // namespace outrider::proxy::traffic_hour_test
