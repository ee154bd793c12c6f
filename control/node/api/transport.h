// Frames one call's messages and its final status for the client's protocol: JSON over HTTP, or gRPC. A
// transport knows nothing about the calls, and their handlers know nothing about framing.
//
// respond() and end() may close the HTTP stream, which destroys the call and its transport.
#pragma once

#include <memory>
#include <string_view>

#include "base/http/server_stream.h"
#include "base/uv/loop.h"
#include "control/api/errors.h"
#include "control/api/requests.h"

namespace outrider::node {

class Transport {
  public:
    Transport(uv::Loop& loop, http::ServerStream& client) : loop_(loop), client_(client) {}
    virtual ~Transport() = default;
    Transport(const Transport&) = delete;
    Transport& operator=(const Transport&) = delete;

    virtual api::Encoding encoding() const = 0;

    // Sends a complete response.
    virtual void respond(const api::HttpResponse& response) = 0;
    // Sends one message of a streaming response.
    virtual void write(std::string_view message) = 0;
    // Ends a streaming response. `last` is a refusal, or empty.
    virtual void end(const api::HttpResponse& last) = 0;
    // Returns the HTTP status under which the metrics count the call.
    virtual int status() const { return client_.response_status(); }

  protected:
    void send_head(int status, http::Framing body, std::uint64_t length, std::string_view content_type);
    void send_body(std::string_view bytes) { client_.write_body({&bytes, 1}, false); }

    uv::Loop& loop_;
    http::ServerStream& client_;
};

// Speaks like etcd's gateway: a stream is one JSON object per line.
std::unique_ptr<Transport> json_transport(uv::Loop& loop, http::ServerStream& client);
std::unique_ptr<Transport> grpc_transport(uv::Loop& loop, http::ServerStream& client);

}  // namespace outrider::node
