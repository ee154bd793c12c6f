// A cluster's HTTP/2 connections: which one a request takes, and how they count against max_connections.
//
// One request can end or stall a whole connection: nginx closes it for a large cookie, and an unread upload
// uses up its window. So a connection carries the requests of one client connection (downstream.h) at a time,
// and then returns to its endpoint's idle list. Clients share a connection only with reuse = "always", or
// when no slot is free.
//
// A pinned client keeps its connections for good. Those connections have their own max_connections slots. Any
// client can pin itself, so with common slots one hanging request could keep all other clients waiting.
//
// A server sends GOAWAY so that its clients choose a replica again (gRFC A9). So the application's GOAWAY
// drains the HTTP/2 clients that have used its connection. In other clusters this sidecar chooses the
// replica. A GOAWAY with an error is not passed on, because one client can provoke it.
#pragma once

#include <cstdint>
#include <memory>

#include "proxy/upstream/http2_choice.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::http2 {
struct ClientScratch;
}

namespace outrider::proxy {

class Http2Pool {
  public:
    explicit Http2Pool(PoolContext& context);
    ~Http2Pool();

    // Returns the client if it is pinned, or null. The peer may be a sidecar, which passes the pin on to its
    // application.
    static Downstream* owner_for(Downstream* client) {
        return client != nullptr && client->pin_id() != 0 ? client : nullptr;
    }

    // Begins a request on a connection with a free stream, or on a new one.
    http::ClientStream& begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const StreamOptions& options);

    // Returns a usable endpoint to which the pinned client has a connection, or null.
    Endpoint* pinned_endpoint(Downstream& client, const Endpoint* avoid) const;
    bool has_slot(const Downstream* owner) const {
        return owner != nullptr ? pinned_slots_used_ < context_.slots_max : context_.has_slot();
    }
    // Returns true if the request can have a stream at the endpoint without a new connection.
    static bool has_stream(const Endpoint& endpoint, const Downstream* owner);
    // The free stream may be on the connection of a pinned client, where no other client can use it.
    bool has_any_stream() const;

    // Frees a slot by closing an idle connection, pinned or not. Returns false if there is none.
    bool evict_idle(bool pinned);
    // Frees a slot by retiring a busy connection whose endpoint has another one with free streams. Otherwise
    // a few clients with long streams could take all slots. Returns false if there is none.
    bool displace();
    // The endpoint's connections take no more requests, and close after their last stream.
    static void retire(Endpoint& endpoint);
    // Tells the endpoint's connections whether their server may be frozen. Call it when the endpoint's health
    // changes, and when the endpoint is removed.
    static void supervise(const Endpoint& endpoint);

  private:
    friend class Http2Upstream;
    using Choice = policy::Http2Choice<Http2Upstream>;
    // Lists the busy connections that the request may join. Null: the request needs a connection of its own.
    List<PoolLink<Http2Upstream>>* peers_of(Endpoint& endpoint, const StreamOptions& options) const;
    Choice choose(Endpoint& endpoint, const StreamOptions& options) const;
    static Choice choose_at_limit(const Endpoint& endpoint, const Downstream* owner, bool fresh);
    Http2Upstream& open(const Ref<Endpoint>& endpoint, Downstream* owner, Duration connect_timeout);

    PoolContext& context_;
    std::unique_ptr<http2::ClientScratch> scratch_;  // created on first use
    std::uint32_t pinned_slots_used_ = 0;
    std::uint32_t displaced_ = 0;  // and not closed yet
};

}  // namespace outrider::proxy
