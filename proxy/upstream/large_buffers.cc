#include "proxy/upstream/large_buffers.h"

#include "proxy/upstream/http1_pool.h"

namespace outrider::proxy {

namespace {

// Such a response costs more with a small buffer than a new connection does.
bool got_large_response(const PooledConnection& connection) {
    return connection.response_body_bytes() >= 64 * 1024;
}

// The idle times limit how often a buffer can change hands, so that clients do not keep taking it from each
// other. A pinned client would lose its login with its connection.
bool wastes_large_buffer(const PooledConnection& connection, Instant now) {
    using namespace std::chrono_literals;
    if (!connection.in_list() || (connection.client && connection.client->pin_id() != 0)) return false;
    return now - connection.idle_since() >= (got_large_response(connection) ? 10s : 1s);
}

}  // namespace

LargeBuffers::Need LargeBuffers::need_after(const PooledConnection& connection) {
    return connection.has_small_receive_buffer() && got_large_response(connection) ? Need::kHigh : Need::kLow;
}

bool LargeBuffers::make_room(uv::Loop& loop, Need need) {
    return has_room(loop) || (need == Need::kHigh && reclaim(loop));
}

void LargeBuffers::assign(uv::Loop& loop, PooledConnection& connection, Need need) {
    if (make_room(loop, need)) {
        ++count_;
        holders_.push_back(connection.large_buffer_link);
    } else {
        connection.use_small_receive_buffer();
    }
}

void LargeBuffers::release(PooledConnection& connection) {
    if (connection.large_buffer_link.in_list()) --count_;
    connection.large_buffer_link.leave_list();
}

bool LargeBuffers::has_room(uv::Loop& loop) const {
    constexpr std::size_t kBufferBytes = 2 * uv::TcpStream::kNearUpstreamBuffer;
    return count_ * kBufferBytes < loop.budget().worker_share() / 8;
}

// Closes an idle connection that wastes its large buffer. Returns false if that did not make room.
bool LargeBuffers::reclaim(uv::Loop& loop) {
    const Instant now = loop.now();
    if (now < next_search_) return false;
    for (const PoolLink<PooledConnection>& link : holders_) {
        if (!wastes_large_buffer(link.connection, now)) continue;
        link.connection.abandon();
        return has_room(loop);
    }
    next_search_ = now + std::chrono::milliseconds(100);
    return false;
}

}  // namespace outrider::proxy
