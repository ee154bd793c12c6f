// A client's connection as its owner sees it, whatever the protocol.
#pragma once

#include <optional>

#include "base/http/server_stream.h"
#include "base/list.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// Linked for its owner.
class AcceptedConnection : public Linked {
  public:
    virtual ~AcceptedConnection() = default;

    virtual const uv::TcpStream& transport() const = 0;
    // Since when nothing is under way; nothing while something is, its last bytes included.
    virtual std::optional<Instant> idle_since() const = 0;
    virtual unsigned in_flight() const = 0;
    // While draining: idle connections close, busy ones after their responses.
    virtual void drain() = 0;
    // Everything ends now.
    virtual void kill(AbortReason reason) = 0;

    // The owner may attach its own state to the connection.
    Ref<RefCounted> attachment;
    // The owner sets this to make pipelined HTTP/1.1 requests run one after the other, safe ones too.
    bool serial = false;
};

}  // namespace outrider::http
