// A cluster's HTTP/2 connections: which one a request takes, and how they count against max_connections.
//
// All clients share the connections, except that a tied client (downstream.h) gets its own. Those connections
// have their own max_connections slots. Any client can tie itself, so with common slots one hanging request
// could keep all other clients from their shared connection.
#pragma once

#include <cstdint>
#include <memory>

#include "proxy/upstream/pool_context.h"

namespace outrider::http2 {
struct ClientScratch;
}

namespace outrider::proxy {

class Http2Pool {
  public:
    explicit Http2Pool(PoolContext& context);
    ~Http2Pool();

    // Returns the client whose own connection a request needs, or null for a shared connection. The peer may
    // be a sidecar, which passes the tie on to its application.
    static Downstream* owner_for(Downstream* client) {
        return client != nullptr && client->tie() != 0 ? client : nullptr;
    }

    // Begins a request on a connection with a free stream, or on a new one.
    http::ClientStream& begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const StreamOptions& options);

    // Returns a usable endpoint to which the tied client has a connection, or null.
    Endpoint* tied_endpoint(Downstream& client, const Endpoint* avoid) const;
    bool has_slot(const Downstream* owner) const {
        return owner != nullptr ? tied_slots_used_ < context_.slots_max : context_.has_slot();
    }
    static bool has_stream(const Endpoint& endpoint, const Downstream* owner);
    // The free stream may be on the connection of a tied client, where no other client can use it.
    bool has_any_stream() const;

    // Frees a slot by closing an idle connection, tied or shared. Returns false if there is none.
    bool evict_idle(bool tied);
    // The endpoint's connections take no more requests, and close after their last stream.
    static void retire(Endpoint& endpoint);

  private:
    friend class Http2Upstream;
    Http2Upstream& open(const Ref<Endpoint>& endpoint, Downstream* owner, Duration connect_timeout);

    PoolContext& context_;
    std::unique_ptr<http2::ClientScratch> scratch_;  // created on first use
    std::uint32_t tied_slots_used_ = 0;
};

}  // namespace outrider::proxy
