// Pools one worker's HTTP/1.1 connections to a cluster. Each connection carries one request at a time, and
// takes one slot (pool_context.h).
//
// A connection is either shared by all clients, or belongs to one client connection (downstream.h), and never
// changes its kind. Pinned clients get their own connections. So does every other client, unless the cluster
// is pipelined or has reuse = "always", or the client is the local service and calls another machine.
#pragma once

#include <cstddef>
#include <unordered_set>

#include "base/http1/client_connection.h"
#include "proxy/upstream/downstream.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::proxy {

class Http1Pool final : private http::ClientOwner {
  public:
    // `context` must outlive the pool.
    explicit Http1Pool(PoolContext& context) : context_(context) {}

    // Returns a stream on an idle connection, or on a new one that is still connecting. The cluster must have
    // admitted the request. The pool owns the stream, and `handler` gets its response or error.
    // Returns null if the request needs a new connection, and Endpoint::may_connect() forbids that.
    http::ClientStream* begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head, const StreamOptions& options);

    // Gives up the connection's request. Closing the connection would not stop the endpoint's work. So with
    // max_connections, the connection keeps its slot until the endpoint responds, and abandoned requests
    // cannot pile up.
    void cancel(PooledConnection& connection);

    // Returns a usable endpoint other than `avoid` to which the pinned client has an idle
    // connection, or null.
    Endpoint* pinned_endpoint(Downstream& client, const Endpoint* avoid) const;

    bool has_idle() const { return idle_ != 0; }
    bool has_shared_idle() const { return shared_idle_ != 0; }
    bool has_canceled() const { return !canceled_.empty(); }

    // Counts the connections that await their first response. The endpoint may not have accepted them yet.
    std::size_t unproven() const { return unproven_; }

    // Frees a slot by closing a connection to another endpoint than `wanted`: the longest idle one, or one
    // whose request was canceled. Returns false if there is none.
    bool evict_elsewhere(const Endpoint& wanted);

    // Frees a slot by closing the endpoint's longest idle connection. Returns false if there is none.
    static bool evict_idle(Endpoint& endpoint);

    // Closes all idle connections to the endpoint.
    static void close_idle(Endpoint& endpoint);

    // Closes the connections that cancel() has left open.
    void close_canceled();

  private:
    // Returns the client whose own connection the request needs, or null for a shared connection.
    Downstream* owner_for(const Endpoint& endpoint, const StreamOptions& options) const;

    // Returns an idle connection for the request, or null. It closes a candidate that is dead or unfit.
    PooledConnection* take_idle(Endpoint& endpoint, Downstream* owner, const StreamOptions& options);
    PooledConnection& open(const Ref<Endpoint>& endpoint, Downstream* owner, Duration connect_timeout);
    // Removes the connection from all lists and counts of idle connections, if it is idle.
    void unlink(PooledConnection& connection);

    void on_connection_first_response(http::ClientConnection& connection) override;
    void on_connection_idle(http::ClientConnection& connection) override;
    void on_connection_gone(http::ClientConnection& connection) override;
    void on_connection_closed(http::ClientConnection& connection) override;

    PoolContext& context_;
    std::size_t idle_ = 0;
    std::size_t shared_idle_ = 0;
    std::size_t unproven_ = 0;

    // The connections that have closed since the last one was opened show what the next one probably needs.
    LargeBuffers::Need buffer_need_ = LargeBuffers::Need::kLow;

    std::unordered_set<PooledConnection*> canceled_;  // open until their endpoint responds
};

// Adds the pool's bookkeeping to a connection. The pool deletes the object when its socket has closed.
class PooledConnection final : public http::ClientConnection {
  public:
    using ClientConnection::ClientConnection;
    void cancel() override { pool->cancel(*this); }

    Http1Pool* pool = nullptr;
    Ref<RefCounted> cluster;  // keeps the pool alive
    Ref<Endpoint> endpoint;
    Ref<Downstream> client;                           // null: it is shared
    PoolLink<PooledConnection> link{*this};           // see Downstream::idle, Endpoint::Http1
    PoolLink<PooledConnection> reserved_link{*this};  // see ReservedIdle
    std::uint32_t generation = 0;                     // the endpoint's, when opened
    const Instant opened = loop().now();
    bool has_responded = false;
    PoolLink<PooledConnection> large_buffer_link{*this};  // see LargeBuffers
};

}  // namespace outrider::proxy
