#include "proxy/upstream/downstream.h"

#include "proxy/upstream/http1_pool.h"

namespace outrider::proxy {

Ref<Downstream> Downstream::pin_as(std::uint64_t id) {
    Ref<Downstream> pinned(new Downstream(id));
    while (PoolLink<PooledConnection>* const link = idle.front()) {
        link->connection.client = pinned;
        pinned->idle.push_back(*link);
    }
    close();
    return pinned;
}

void Downstream::close() {
    closed_ = true;
    while (PoolLink<PooledConnection>* const link = idle.front())
        link->connection.abandon();
    release_http2();
}

void ReservedIdle::add(PooledConnection& connection) {
    (connection.client->pin_id() != 0 ? pinned_ : unpinned_).push_front(connection.reserved_link);
    ++count_;
    while (count_ > max_.load(std::memory_order_relaxed))
        (unpinned_.empty() ? pinned_ : unpinned_).back()->connection.abandon();  // calls remove()
}

void ReservedIdle::remove(PooledConnection& connection) {
    connection.reserved_link.leave_list();
    --count_;
}

}  // namespace outrider::proxy
