// Limits how fast queued requests are released when an endpoint returns after an outage. Pure; each worker
// has one per cluster.
//
// Released all at once, they would overflow the accept queue of a small server (Python's default holds 5).
// The kernel would drop the excess, the connects would time out, and the endpoint would look dead again. So a
// few requests go first, and their responses release more.
//
// Invariants:
//   * The limit starts at 1 and only grows.
//   * It grows by one with each response that is nearly as fast as the fastest, which shows that the server
//     has no queue. The limit then doubles each round trip (slow start, RFC 5681 section 3.1).
//   * It grows by one when no response has come for a while, so that one slow response does not block the
//     rest.
//   * The limit is lifted kDurationMax after the endpoint's return. The fastest response may have been
//     atypical, such as an error.
#pragma once

#include <algorithm>
#include <cstddef>
#include <limits>
#include <optional>

#include "base/time.h"

namespace outrider::policy {

class Recovery {
  public:
    static constexpr Duration kGrowthDelay = std::chrono::milliseconds(100);
    static constexpr Duration kDurationMax = std::chrono::seconds(10);
    // Limits the requests released per loop turn, so that the server can accept them before the next turn.
    static constexpr std::size_t kPerTurnMax = 2;

    bool active() const { return limit_ != 0; }
    void begin(Instant now) {
        limit_ = 1;
        back_since_.reset();
        quickest_ = Duration::max();
        grown_ = now;
    }
    void end() { limit_ = 0; }

    // `latency` counts from the start of the attempt to the response head.
    void on_response(Duration latency, Instant now) {
        if (!active()) return;
        quickest_ = std::min(quickest_, latency);
        if (latency <= quickest_ * 3 / 2) ++limit_;
        grown_ = now;
    }
    // Returns how many new connections may await their first response. Call it only while an endpoint is
    // available. A connection that has had a response was accepted, and is not limited.
    std::size_t limit(Instant now) {
        if (!back_since_) back_since_ = now;
        if (now - *back_since_ >= kDurationMax) return std::numeric_limits<std::size_t>::max();
        const Duration delay =
            quickest_ == Duration::max() ? kGrowthDelay : std::max(kGrowthDelay, 4 * quickest_);
        if (now - grown_ >= delay) {
            ++limit_;
            grown_ = now;
        }
        return limit_;
    }

  private:
    std::size_t limit_ = 0;  // 0: not recovering
    Duration quickest_ = Duration::max();
    std::optional<Instant> back_since_;
    Instant grown_{};  // last growth or response
};

}  // namespace outrider::policy
