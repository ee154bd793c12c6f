// Measures how much client sessions have aged. The leader replicates the result in a SessionsAgeRequest.
//
// It uses the leader's monotonic clock, so no wall clock can end a session. Time without a leader, or with a
// stalled one, is not counted, because clients cannot use their sessions then.
//
// Invariant: a leader never reports more time than has elapsed on its own clock.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <optional>

#include "base/time.h"

namespace outrider::store {

class SessionClock {
  public:
    static constexpr Duration kInterval = std::chrono::minutes(1);

    // Starts the clock when this member becomes the leader.
    void lead(Instant now) { reported_at_ = now; }

    void step_down() { reported_at_.reset(); }

    // Returns the milliseconds since the last report, at most twice kInterval. Returns nothing before
    // kInterval has passed, or if this member does not lead.
    std::optional<std::int64_t> tick(Instant now) {
        if (!reported_at_ || now - *reported_at_ < kInterval) return std::nullopt;
        const Duration passed = std::min(now - *reported_at_, 2 * kInterval);
        reported_at_ = now;
        return std::chrono::duration_cast<std::chrono::milliseconds>(passed).count();
    }

  private:
    std::optional<Instant> reported_at_;
};

}  // namespace outrider::store
