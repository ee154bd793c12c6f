// Limits a log line that requests can cause to one a minute. Any thread may use it.
#pragma once

#include <atomic>

#include "base/time.h"

namespace outrider {

class LogThrottle {
  public:
    // Returns whether the caller should write the line now.
    bool allows(Instant now) {
        Instant next = next_.load(std::memory_order_relaxed);
        return now >= next && next_.compare_exchange_strong(next, now + std::chrono::minutes(1));
    }

  private:
    std::atomic<Instant> next_{Instant::min()};
};

}  // namespace outrider
