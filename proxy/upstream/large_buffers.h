// Rations the large receive buffers of one worker's HTTP/1.1 connections on loopback, across all clusters.
// Together, these buffers may use an eighth of the worker's budget. Further connections get a small buffer,
// so that unread responses stay in the service (docs/limits.md).
//
// Idle connections count too, because a burst can fill all their buffers at once. It would be too late to
// limit the buffers once the burst has begun: both shrinking a large buffer and replacing its connection
// stall requests.
#pragma once

#include <cstddef>
#include <cstdint>

#include "base/list.h"
#include "base/uv/loop.h"
#include "proxy/upstream/downstream.h"

namespace outrider::proxy {

class LargeBuffers {
  public:
    // kHigh may close an idle connection of any cluster, in order to take its buffer.
    enum class Need : std::uint8_t { kLow, kHigh };

    // Returns how much the successor of this connection needs a large buffer.
    static Need need_after(const PooledConnection& connection);

    // Returns true if a new connection would now get a large buffer.
    bool make_room(uv::Loop& loop, Need need);

    // Gives a large or a small buffer to a connection that is about to open.
    void assign(uv::Loop& loop, PooledConnection& connection, Need need);

    // Takes back the large buffer of a connection that has ended, if it had one.
    void release(PooledConnection& connection);

  private:
    bool has_room(uv::Loop& loop) const;
    bool reclaim(uv::Loop& loop);

    std::size_t count_ = 0;
    List<PoolLink<PooledConnection>> holders_{};  // oldest first

    // After a search of that list has found no unused buffer, the next one waits until this time.
    Instant next_search_{};
};

}  // namespace outrider::proxy
