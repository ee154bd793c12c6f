// Keeps the last minute of one route, computed from totals. Pure: the caller reads the counters.
//
// It stores only the samples that differ, so that thousands of quiet routes cost little.
#pragma once

#include <cstdint>
#include <utility>
#include <vector>

#include "proxy/telemetry/outcomes.h"

namespace outrider::proxy {

struct TrafficCounts {
    OutcomeCounts outcomes{};
    std::uint64_t retries = 0;
    std::uint64_t retries_refused = 0;  // by the retry budget
    std::uint64_t unmarked = 0;         // fenced successes without a mark
    std::uint64_t early_marks = 0;
    // These two count for a listener's OutcomeTable::kNoRoute.
    std::uint64_t handshakes = 0;
    std::uint64_t handshakes_failed = 0;
    // The first listener also counts the connections for which the process had no file descriptor.
    std::uint64_t shed = 0;

    friend bool operator==(const TrafficCounts&, const TrafficCounts&) = default;
};

class TrafficMinute {
  public:
    static constexpr std::int64_t kSamples = 12;

    // `number` is TrafficHour::number(). The totals before the first sample are zero.
    void sample(std::int64_t number, TrafficCounts totals);
    // Returns what the last kSamples numbers have added.
    TrafficCounts counts() const;

  private:
    TrafficCounts before_;                                         // the totals a minute ago
    std::vector<std::pair<std::int64_t, TrafficCounts>> changes_;  // the newest is last
};

}  // namespace outrider::proxy
