// Counts and logs the idle client connections that the workers close before their idle_timeout.
//
// Such a close loses no request that has arrived, so no other metric shows it. Operators still need to see
// it, because it means that a limit was reached, and because a client may be about to reuse the connection.
//
// Any thread may call any function.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

#include "base/log_throttle.h"
#include "base/metrics/metrics.h"
#include "base/time.h"

namespace outrider::proxy {

class IdleEvictions {
  public:
    // Names the resource that ran out.
    enum class Reason : std::uint8_t { kConnections, kDescriptors, kMemory };
    static constexpr std::size_t kReasons = 3;

    // Counts one closed connection. Each reason is logged at most once a minute.
    void record(Reason reason, Instant now);

    // Adds one sample for each reason, even if its count is zero.
    void collect(Samples& samples) const;

  private:
    std::array<std::atomic<std::uint64_t>, kReasons> counts_{};
    LogThrottle throttle_;
};

}  // namespace outrider::proxy
