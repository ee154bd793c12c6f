// A client's connection as its owner sees it, whatever the protocol.
#pragma once

#include <optional>

#include "base/http/server_stream.h"
#include "base/list.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// The owner keeps its connections in a List.
class AcceptedConnection : public Linked {
  public:
    virtual ~AcceptedConnection() = default;

    virtual const uv::TcpStream& transport() const = 0;
    // Returns nullopt while a request is in flight or response bytes are still queued.
    virtual std::optional<Instant> idle_since() const = 0;
    // Returns nullopt unless requests are in flight, and all are stalled (RequestHandler::stalled_since).
    virtual std::optional<Instant> stalled_since() = 0;
    virtual unsigned in_flight() const = 0;
    // Closes the connection once it is idle. Requests in flight get their responses first.
    virtual void drain() = 0;
    // Aborts all requests and closes the connection now.
    virtual void kill(AbortReason reason) = 0;

    // The owner may attach its own state to the connection.
    Ref<RefCounted> attachment;
    // The owner sets this to make pipelined HTTP/1.1 requests run one after the other, safe ones too.
    bool serial = false;
};

}  // namespace outrider::http
