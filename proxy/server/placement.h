// Chooses the worker that serves a new connection. SO_REUSEPORT alone places connections by hash: with 64
// long-lived connections, one of 4 workers gets 1.25 times its share.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

namespace outrider::proxy {

// Returns the index of the worker with the fewest connections. The accepting worker, `self`, wins a tie.
// `open[i]` counts the connections that worker i has or was assigned.
inline std::size_t place_connection(std::span<const std::int64_t> open, std::size_t self) {
    std::size_t best = self;
    for (std::size_t i = 0; i < open.size(); ++i) {
        if (open[i] < open[best]) best = i;
    }
    return best;
}

// Only requests on the same worker can share a batch, so 64 clients on 8 workers would make batches of
// 4. A listener with batching therefore keeps this many connections on the first worker, and spreads
// only the others.
inline constexpr std::int64_t kGatheredConnections = 256;

}  // namespace outrider::proxy
