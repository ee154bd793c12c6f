// Keeps the last hour of one route as points of 5 s, computed from monotonic counters. Pure: the caller reads
// the counters and passes the time.
//
// Invariants:
//   * point n covers the 5 s before n * kStep on the monotonic clock, so the points of all routes align
//   * a point that was not sampled is zero; its requests are in the next one
//   * memory is constant: kPoints * 16 bytes and a minute of counters, 14 KB together
#pragma once

#include <array>
#include <cstdint>
#include <vector>

#include "base/metrics.h"
#include "base/time.h"

namespace outrider::proxy {

// Holds totals since the start of the process.
struct TrafficCounts {
    std::uint64_t failures = 0;         // status 500 to 599
    std::uint64_t retries_refused = 0;  // by the retry budget
    std::uint64_t unmarked = 0;         // fenced successes without a mark
    // Counts requests by duration, in the buckets of Histogram.
    std::array<std::uint64_t, Histogram::kBounds.size() + 1> durations{};

    std::uint64_t requests() const;
    TrafficCounts& operator+=(const TrafficCounts& other);
    TrafficCounts operator-(const TrafficCounts& earlier) const;
    // Returns the `share` quantile of the durations in microseconds, interpolated linearly within a bucket; 0
    // without requests.
    std::uint32_t quantile_us(double share) const;
};

struct TrafficPoint {
    std::uint32_t requests = 0;
    std::uint32_t failures = 0;
    std::uint32_t p50_us = 0;
    std::uint32_t p99_us = 0;
};

class TrafficHour {
  public:
    static constexpr Duration kStep = std::chrono::seconds(5);
    static constexpr std::int64_t kPoints = 720;

    // Counts from before `now` are in no point.
    TrafficHour(Instant now, const TrafficCounts& counts);

    // Call it at each multiple of kStep.
    void sample(Instant now, const TrafficCounts& counts);

    // Before the first sample, first() is last() + 1.
    std::int64_t first() const { return first_; }
    std::int64_t last() const { return last_; }
    // Returns zeros for a point outside the hour.
    TrafficPoint point(std::int64_t number) const;
    // Returns the sum of the last twelve samples.
    TrafficCounts minute() const;

    static std::int64_t number(Instant now) { return now.time_since_epoch() / kStep; }

  private:
    static constexpr std::size_t kMinute = 12;
    std::vector<TrafficPoint> points_;               // indexed by n % kPoints
    std::array<TrafficCounts, kMinute + 1> counts_;  // ring; the oldest follows newest_
    std::size_t newest_ = 0;
    std::int64_t first_;
    std::int64_t last_;
};

}  // namespace outrider::proxy
