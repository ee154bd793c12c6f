#include "proxy/upstream/downstream.h"

#include "proxy/upstream/upstream.h"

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
    retire_http2();
}

}  // namespace outrider::proxy
