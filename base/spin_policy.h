// Decides whether an event loop polls or sleeps until its next event: `[runtime] spin`.
//
// Waking a sleeping thread takes longer than a fast response does. So a loop busy-polls for a while when it
// expects an event, at the cost of CPU time. It expects an outstanding response, or the next request of a
// client that just got one. With a single connection, the second case is half of the gain. The loop's users
// report both cases. An idle process costs nothing extra.
//
// Pure: the loop asks before each poll and hands in the time.
// Invariants:
//   * never polls with a maximum of 0, nor after events that neither completed a response nor left one
//     outstanding
//   * polls for at most the maximum after the last event; only another event restarts that period
#pragma once

#include <cstddef>

#include "base/time.h"

namespace outrider {

class SpinPolicy {
  public:
    // Everything that happened since the last poll.
    struct Turn {
        bool events = false;      // any event occurred
        std::size_t awaited = 0;  // outstanding responses
        bool completed = false;   // a response ended
    };

    // Zero disables polling.
    void set_duration_max(Duration duration_max) { duration_max_ = duration_max; }
    bool on() const { return duration_max_ > Duration(0); }

    // Returns true if the next poll must not sleep.
    bool polls(Instant now, const Turn& turn);

  private:
    Duration duration_max_{0};
    Instant last_event_{};
    bool completed_ = false;  // in the last eventful turn
    bool expired_ = true;     // the polling period is over
};

}  // namespace outrider
