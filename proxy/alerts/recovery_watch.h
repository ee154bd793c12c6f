// Decides whether a route's outage is over, so that its alerts can end before its failures leave the last
// minute. An operator who has just restarted the service must not be told to start it.
//
// A few successes also follow most failures of a service that keeps crashing, or that fails now and then. If
// they always ended the alerts, such a service would never page anyone. Only the first two recoveries
// therefore count, until the route has had five minutes without an outage.
#pragma once

#include <cstdint>

#include "base/time.h"
#include "proxy/telemetry/outcomes.h"

namespace outrider::proxy {

enum class OutageState : std::uint8_t {
    kNotOver,  // or there was none
    kOver,
    kRecurring,  // over, but not for the first time
};

class RecoveryWatch {
  public:
    // Takes a route's running totals, and its RouteOutcomes::successes_since_outage().
    OutageState sample(const OutcomeCounts& totals, std::uint64_t successes, Instant now);

  private:
    std::uint64_t unserved_ = 0;
    Instant unserved_at_{};
    unsigned recoveries_ = 0;
    OutageState state_ = OutageState::kNotOver;
};

}  // namespace outrider::proxy
