// Picks the loop that serves a new connection.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

namespace outrider::policy {

// SO_REUSEPORT places by hash: with 64 long-lived connections, one of 4 loops gets 1.25 times its share. So
// the accepting loop `self` keeps a connection only if no loop has fewer; otherwise the least loaded loop
// gets it. `open[i]` counts the connections that loop i has or was assigned.
inline std::size_t place_connection(std::span<const std::int64_t> open, std::size_t self) {
    std::size_t best = self;
    for (std::size_t i = 0; i < open.size(); ++i) {
        if (open[i] < open[best]) best = i;
    }
    return best;
}

// Only the requests of one loop can share a call, so 64 clients on 8 loops would make calls of 4 items. A
// listener that batches therefore keeps this many connections on the first loop, and spreads only the others.
inline constexpr std::int64_t kGatheredConnections = 256;

}  // namespace outrider::policy
