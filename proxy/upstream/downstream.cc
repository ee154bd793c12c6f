#include "proxy/upstream/downstream.h"

#include "proxy/upstream/endpoint_picker.h"
#include "proxy/upstream/http1_pool.h"

namespace outrider::proxy {

bool Downstream::is_local() {
    if (!is_local_ && !closed()) is_local_ = is_local_address(connection_->transport().peer());
    return is_local_.value_or(false);
}

Ref<Downstream> Downstream::pin_as(std::uint64_t id) {
    Ref<Downstream> pinned(new Downstream(*connection_, speaks_http2_, id));
    while (PoolLink<PooledConnection>* const link = idle.front()) {
        link->connection.client = pinned;
        pinned->idle.push_back(*link);
    }
    close();
    return pinned;
}

void Downstream::drain() {
    if (!closed()) connection_->drain();
}

void Downstream::follow_goaway(List<GoawayLink>& clients) {
    goaway_links_.remove_if([](const GoawayLink& link) { return !link.in_list(); });
    std::size_t count = 0;
    for (const GoawayLink& link : goaway_links_) {
        if (link.list == &clients) return;
        ++count;
    }
    if (count == kGoawayLinksMax) return;
    GoawayLink& link = goaway_links_.emplace_front(*this);
    link.list = &clients;
    clients.push_back(link);
}

void Downstream::close() {
    connection_ = nullptr;
    while (PoolLink<PooledConnection>* const link = idle.front())
        link->connection.abandon();
    release_http2();
}

void ReservedIdle::add(PooledConnection& connection) {
    auto& list = connection.client->pin_id() != 0 ? pinned_ : unpinned_;
    list.push_front(connection.reserved_link);
    ++count_;
    while (count_ > max_.load(std::memory_order_relaxed)) {
        auto& victims = unpinned_.empty() ? pinned_ : unpinned_;
        victims.back()->connection.abandon();  // calls remove()
    }
}

void ReservedIdle::remove(PooledConnection& connection) {
    connection.reserved_link.leave_list();
    --count_;
}

}  // namespace outrider::proxy
