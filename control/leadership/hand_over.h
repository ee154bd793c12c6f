// Computes how long requests wait in a change of leader, and how long a hand-over waits for them. Pure.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/time.h"

namespace outrider::leadership {

enum class HandOver : std::uint8_t {
    // The application works, so its requests may finish: a transfer, a drain, a partition's placement.
    kPlanned,
    // The leader serves nobody: its application is unhealthy, it is unreachable, or its token is outdated.
    kUrgent,
};

// An urgent hand-over waits this long for requests in flight.
inline constexpr Duration kUrgentWait = std::chrono::seconds(1);

struct HandOverLimits {
    Duration lease{};
    Duration configured_hold{};  // 0: the default
    Duration drain_timeout{};
    // These belong to the program of a cold standby, and are 0 for a hot one.
    Duration start_timeout{};
    Duration stop_timeout{};

    // Returns how long a request waits for a leader. The default covers a crash or an urgent hand-over, the
    // election, and the start of the next program.
    Duration hold() const {
        if (configured_hold != Duration(0)) return configured_hold;
        return std::max(lease, kUrgentWait + stop_timeout) + std::chrono::seconds(2) + start_timeout;
    }
    // Returns how long a hand-over waits for requests in flight. A long stop timeout does not make a planned
    // hand-over harsher than an urgent one.
    Duration request_wait(HandOver kind) const {
        if (kind == HandOver::kUrgent) return kUrgentWait;
        return std::max(drain_timeout - stop_timeout, std::min(drain_timeout, kUrgentWait));
    }
};

}  // namespace outrider::leadership
