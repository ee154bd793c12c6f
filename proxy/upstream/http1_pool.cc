#include "proxy/upstream/http1_pool.h"

#include <algorithm>
#include <utility>

namespace outrider::proxy {

namespace {
PooledConnection* first_idle(Endpoint& endpoint, Downstream* owner) {
    for (PoolLink<PooledConnection>& link : owner != nullptr ? owner->idle : endpoint.http1.shared_idle) {
        if (link.connection.endpoint.get() == &endpoint) return &link.connection;
    }
    return nullptr;
}

}  // namespace

http::ClientStream* Http1Pool::begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                     const http::RequestHead& head, const StreamOptions& options) {
    Downstream* const owner = owner_for(*endpoint, options);
    PooledConnection* const idle = take_idle(*endpoint, owner, options);
    if (idle == nullptr && !endpoint->may_connect()) return nullptr;
    PooledConnection& connection = idle != nullptr ? *idle : open(endpoint, owner, options.connect_timeout);

    // Do not reuse a connection after an upgrade request: if the upstream declines the upgrade, it may
    // disagree with Outrider about where the next request begins. A pinned client (downstream.h) is exempt,
    // because its NTLM or Negotiate login is tied to the connection, and no other client gets that
    // connection.
    const bool logs_in = owner != nullptr && owner->pin_id() != 0 && head.framing == http::Framing::kNone;
    const bool last = http::has_unexpected_body(head) || (head.upgrade && !logs_in) ||
                      (owner != nullptr && options.last_of_client);
    connection.bind(handler, {.head = head.method == http::Method::kHead,
                              .upgrade_asked = head.upgrade,
                              .last = last,
                              .read_timeout = options.read_timeout});
    return &connection;
}

Downstream* Http1Pool::owner_for(const Endpoint& endpoint, const StreamOptions& options) const {
    Downstream* const client = options.client;
    if (client == nullptr || client->pin_id() != 0) return client;
    const bool shares = context_.settings.reuse == config::Reuse::kAlways || context_.settings.pipelining ||
                        (!endpoint.local && client->is_local());
    return shares ? nullptr : client;
}

PooledConnection* Http1Pool::take_idle(Endpoint& endpoint, Downstream* owner, const StreamOptions& options) {
    PooledConnection* idle = first_idle(endpoint, owner);

    // Skip idle connections that must not be used. For a request that cannot be resent, check for a pending
    // EOF: an exiting upstream closes all its connections, and the event loop may not have noticed yet.
    while (idle != nullptr &&
           ((options.sent_once && idle->end_arrived()) || !endpoint.trusts_connection(idle->opened))) {
        idle->abandon();
        idle = first_idle(endpoint, owner);
    }

    if (idle == nullptr) return nullptr;
    const bool too_old =
        options.idle_max == Duration(0) || context_.loop.now() - idle->idle_since() > options.idle_max;

    // A small buffer costs CPU time, so its connection is replaced once a large buffer is available. A
    // pinned client keeps its connection, because it would otherwise lose its login.
    const bool too_small =
        idle->has_small_receive_buffer() && endpoint.may_connect() &&
        (owner == nullptr || owner->pin_id() == 0) &&
        context_.sockets.large_buffers.make_room(context_.loop, LargeBuffers::need_after(*idle));
    if (too_old || too_small) {
        // Close the old connection first, because a server with few workers might not accept the new one
        // while the old one is open.
        idle->abandon();
        return nullptr;
    }

    unlink(*idle);
    return idle;
}

PooledConnection& Http1Pool::open(const Ref<Endpoint>& endpoint, Downstream* owner,
                                  Duration connect_timeout) {
    // If there is no free slot, WorkerCluster::admit() has admitted the request on the assumption that an
    // idle connection can be evicted. Evict that connection now.
    if (!context_.has_slot()) evict_idle(*endpoint);
    auto* connection = new PooledConnection(context_.loop, *this, context_.response_limits, context_.scratch);
    connection->pool = this;
    connection->cluster = Ref<RefCounted>(&context_.cluster);
    connection->endpoint = endpoint;
    connection->generation = endpoint->generation;
    connection->client = Ref<Downstream>(owner);
    connection->set_idle_timeout(context_.settings.idle_timeout);
    if (endpoint->local && !endpoint->address.address.is_unix()) {
        context_.sockets.large_buffers.assign(context_.loop, *connection,
                                              std::exchange(buffer_need_, LargeBuffers::Need::kLow));
    }

    context_.take_slot();
    context_.count_opened(*endpoint);
    ++unproven_;
    ++endpoint->http1.unproven;
    connection->open(endpoint->address.address, connect_timeout, endpoint->address.tls);
    return *connection;
}

void Http1Pool::cancel(PooledConnection& connection) {
    if (context_.settings.limits.max_connections == 0 || context_.retired) {
        connection.abandon();
    } else if (connection.detach()) {
        canceled_.insert(&connection);
    }
}

Endpoint* Http1Pool::pinned_endpoint(Downstream& client, const Endpoint* avoid) const {
    for (const PoolLink<PooledConnection>& link : client.idle) {
        Endpoint* const endpoint = link.connection.endpoint.get();
        if (link.connection.pool == this && endpoint != avoid && context_.picker.is_usable(*endpoint))
            return endpoint;
    }
    return nullptr;
}

bool Http1Pool::evict_elsewhere(const Endpoint& wanted) {
    http::ClientConnection* oldest = nullptr;
    for (const Ref<Endpoint>& endpoint : context_.picker.all()) {
        if (endpoint.get() == &wanted) continue;
        http::ClientConnection* const last = endpoint->http1.idle.back();
        if (last != nullptr && (oldest == nullptr || last->idle_since() < oldest->idle_since()))
            oldest = last;
    }

    if (oldest == nullptr) {
        // Also evict the connections of canceled requests, or a hanging endpoint would eventually hold every
        // slot.
        const auto elsewhere = std::find_if(canceled_.begin(), canceled_.end(),
                                            [&](const auto* c) { return c->endpoint.get() != &wanted; });
        if (elsewhere == canceled_.end()) return false;
        oldest = *elsewhere;
    }

    oldest->abandon();
    return true;
}

bool Http1Pool::evict_idle(Endpoint& endpoint) {
    http::ClientConnection* const oldest = endpoint.http1.idle.back();
    if (oldest != nullptr) oldest->abandon();
    return oldest != nullptr;
}

void Http1Pool::close_idle(Endpoint& endpoint) {
    while (http::ClientConnection* const idle = endpoint.http1.idle.front())
        idle->abandon();
}

void Http1Pool::close_canceled() {
    while (!canceled_.empty())
        (*canceled_.begin())->abandon();
}

void Http1Pool::unlink(PooledConnection& connection) {
    if (!connection.in_list()) return;  // not idle
    connection.leave_list();
    connection.link.leave_list();
    --connection.endpoint->http1.idle_count;
    --idle_;
    context_.loop.budget().add_sockets(1);
    if (connection.client) {
        context_.sockets.reserved_idle.remove(connection);
    } else {
        --shared_idle_;
    }
}

void Http1Pool::on_connection_first_response(http::ClientConnection& proven) {
    auto& connection = static_cast<PooledConnection&>(proven);
    connection.has_responded = true;
    --unproven_;
    --connection.endpoint->http1.unproven;
}

void Http1Pool::on_connection_idle(http::ClientConnection& idle) {
    auto& connection = static_cast<PooledConnection&>(idle);
    Endpoint& endpoint = *connection.endpoint;
    Downstream* const client = connection.client.get();

    // A server with a connection limit accepts a waiting connection only when another one closes, so keeping
    // this one idle could block others.
    const bool blocks_others = endpoint.http1.unproven != 0 && client == nullptr &&
                               endpoint.pipelines.speed.sheds_connections(context_.loop.now());
    if (blocks_others || context_.retired || endpoint.removed() ||
        connection.generation != endpoint.generation || (client != nullptr && client->closed())) {
        connection.abandon();
        return;
    }

    // A "spare" connection closes early if the endpoint has many idle connections. A client's only idle
    // connection to the endpoint is never spare, no matter how many other clients there are.
    const bool spare = client == nullptr || first_idle(endpoint, client) != nullptr;
    if (client == nullptr) ++shared_idle_;

    // Connections with small buffers are used last. When take_idle() picks such a connection, it may replace
    // it with a new connection that has a large buffer. If small buffers were used first, each burst would
    // open such new connections even though idle connections with large buffers are available.
    auto& candidates = client != nullptr ? client->idle : endpoint.http1.shared_idle;
    if (connection.has_small_receive_buffer()) {
        candidates.push_back(connection.link);
    } else {
        candidates.push_front(connection.link);
    }

    endpoint.http1.idle.push_front(connection);
    ++endpoint.http1.idle_count;
    ++idle_;
    context_.loop.budget().add_sockets(-1);
    if (spare && endpoint.http1.idle_count > kIdleKept)
        connection.close_when_idle_for(std::min(context_.settings.idle_timeout, kSurplusIdle));

    // add() may close the connection, which removes it from all lists, so it must come after the insertions
    // above.
    if (client != nullptr) context_.sockets.reserved_idle.add(connection);
    if (context_.pending.size() != 0) [[unlikely]]
        context_.pending.release();
}

void Http1Pool::on_connection_gone(http::ClientConnection& gone) {
    if (context_.follows_port() && gone.in_list() && gone.end_arrived()) context_.suspect_exit();
    auto& connection = static_cast<PooledConnection&>(gone);
    canceled_.erase(&connection);
    unlink(connection);
    if (!connection.has_responded) {
        --unproven_;
        --connection.endpoint->http1.unproven;
    }
    context_.sockets.large_buffers.release(connection);
    buffer_need_ = std::max(buffer_need_, LargeBuffers::need_after(connection));
    context_.count_closed(*connection.endpoint);
    context_.release_slot();
}

void Http1Pool::on_connection_closed(http::ClientConnection& connection) {
    delete static_cast<PooledConnection*>(&connection);
}

}  // namespace outrider::proxy
