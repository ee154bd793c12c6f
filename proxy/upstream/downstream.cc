#include "proxy/upstream/downstream.h"

#include "proxy/upstream/http1_pool.h"

namespace outrider::proxy {

Ref<Downstream> Downstream::tie_as(std::uint64_t id) {
    Ref<Downstream> tied(new Downstream(id));
    while (PoolLink<PooledConnection>* const link = idle.front()) {
        link->connection.client = tied;
        tied->idle.push_back(*link);
    }
    close();
    return tied;
}

void Downstream::close() {
    closed_ = true;
    while (PoolLink<PooledConnection>* const link = idle.front())
        link->connection.abandon();
    release_http2();
}

void ReservedIdle::add(PooledConnection& connection) {
    (connection.client->tie() != 0 ? tied_ : untied_).push_front(connection.reserved_link);
    ++count_;
    while (count_ > max_.load(std::memory_order_relaxed))
        (untied_.empty() ? tied_ : untied_).back()->connection.abandon();  // calls remove()
}

void ReservedIdle::remove(PooledConnection& connection) {
    connection.reserved_link.leave_list();
    --count_;
}

}  // namespace outrider::proxy
