// Decides which clients lose their requests when memory runs out. This code is pure.
//
// Outrider cannot tell attackers from legitimate clients. However, a legitimate request such as a payment
// uses little memory and rarely keeps the proxy waiting, whereas a memory exhaustion attack holds a lot of
// memory for a long time. The cost of a request is therefore its size in bytes multiplied by its waiting
// time.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/time.h"

namespace outrider::http {

class AcceptedConnection;

// Describes a connection or an HTTP/2 stream that waits for its client to send or to read. A request that
// waits for the service or a store is not a candidate, unless its client has pipelined input behind it.
struct EvictionCandidate {
    AcceptedConnection* connection = nullptr;
    std::int32_t stream = 0;  // 0: the whole connection

    // Every such connection or stream has `fixed_bytes`. Large headers, bodies and output are
    // `buffered_bytes`.
    std::size_t fixed_bytes = 0;
    std::size_t buffered_bytes = 0;

    // True if some of `buffered_bytes` wait in the kernel for a busy worker.
    bool has_unread_input = false;

    // True for a connection between requests: no part of a request has been read, and no output waits.
    bool is_idle = false;

    Duration waited{};

    std::size_t bytes() const { return fixed_bytes + buffered_bytes; }

    // The unit is byte-seconds. The added second lets size decide among the requests of a sudden burst.
    double cost() const { return static_cast<double>(bytes()) * (seconds_of(waited) + 1); }
};

// A WebSocket or a gRPC stream may be silent for hours, and counts as having waited only this long.
inline constexpr Duration kSilentStreamWait = std::chrono::seconds(1);

// Returns the `spared_bytes` for a worker that uses `used_bytes` of its `share_bytes` of the budget.
//
// The result is half of the share, or less if memory that cannot be evicted would leave too little for new
// requests. A quarter is always spared, so that a stalled service cannot end every WebSocket.
std::size_t bytes_to_spare(const std::vector<EvictionCandidate>& candidates, std::size_t used_bytes,
                           std::size_t share_bytes);

// Sorts the candidates, costliest first. Those that buffer next to nothing are removed, cheapest first, up to
// a total of `spared_bytes`. So silent streams, small requests and recently used connections are not ended
// for others. A connection that has been idle for 5 s or longer is never removed.
void rank_for_eviction(std::vector<EvictionCandidate>& candidates, std::size_t spared_bytes);

}  // namespace outrider::http
