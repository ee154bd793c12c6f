// Computes one route's counts for the last minute, for the admin UI and its alerts. The caller passes the
// route's running totals every 5 s.
//
// A sample is stored only if it differs from the previous one, so thousands of idle routes cost little.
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

    // These two count the requests with on_unknown = "exactly-once" that succeeded without outrider.mark(),
    // or called it too early (docs/exactly-once.md).
    std::uint64_t unmarked = 0;
    std::uint64_t early_marks = 0;

    // These two count a listener's TLS handshakes. Only its entry OutcomeTable::kNoRoute has them.
    std::uint64_t handshakes = 0;
    std::uint64_t handshakes_failed = 0;

    // Counts the connections that the process closed for lack of a file descriptor. Only the first listener's
    // entry has this count.
    std::uint64_t shed = 0;

    friend bool operator==(const TrafficCounts&, const TrafficCounts&) = default;
};

class TrafficMinute {
  public:
    static constexpr std::int64_t kSamples = 12;

    // Records the totals at the point `number`, which comes from TrafficHour::number(). The totals before the
    // first sample count as zero.
    void sample(std::int64_t number, TrafficCounts totals);

    // Returns how much the totals have grown over the last kSamples points.
    TrafficCounts counts() const;

  private:
    TrafficCounts before_;                                         // the totals a minute ago
    std::vector<std::pair<std::int64_t, TrafficCounts>> changes_;  // the newest is last
};

}  // namespace outrider::proxy
