// Sends one request on its own connection: a health check, or a poll of another member's sidecar. It runs on
// the main thread.
//
// A probe must pass within `timeout`, which includes connecting. Kind tcp needs an established connection.
// Kind http needs a 2xx status and a body that ends within 64 KiB. Kind grpc needs the status SERVING.
#pragma once

#include <cstdint>
#include <functional>
#include <span>
#include <string>
#include <string_view>

#include "base/http1/client_connection.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "proxy/snapshot.h"

namespace outrider::proxy {

// A probe owns itself, and deletes itself when the connection's handle is closed.
class Probe final : private http::ClientOwner, private http::ClientHandler, private Timer {
  public:
    enum class Result : std::uint8_t {
        kPassed,
        kFailed,
        kRefused,  // connection refused
        kNoTls,    // the handshake failed
        kUnknown,  // out of local descriptors
    };
    // `reason`: why it did not pass. `applied`: the response's Outrider-Applied, whatever its status.
    using Done = std::function<void(Result result, std::string reason, std::string applied)>;

    // `password` is sent as Outrider-Member, unless it is empty.
    Probe(uv::Loop& loop, http::ParserScratch& scratch, const config::HealthSettings& settings,
          const EndpointAddress& endpoint, std::string password, Done done,
          config::Protocol protocol = config::Protocol::kHttp1);

    // Ends the probe without calling `done`.
    void cancel();

  private:
    class Http2Connection;
    ~Probe() override = default;

    void on_connected() override;
    void on_response_head(http::ResponseHead& head) override;
    void on_response_body(std::span<const std::string_view> slices) override;
    void on_response_end(std::span<const http::Field> trailers) override;
    void on_failed(const http::ClientFailure& failure) override;
    void on_timeout(Instant now) override;
    void on_connection_idle(http::ClientConnection& connection) override { connection.abandon(); }
    void on_connection_gone(http::ClientConnection&) override {}
    void on_connection_closed(http::ClientConnection& connection) override {
        delete &connection;
        delete this;
    }
    void finish(std::string reason, Result result = Result::kFailed);
    void release_stream();

    uv::Loop& loop_;
    const config::HealthSettings settings_;
    const std::string host_;
    const std::string password_;
    const http::ParserLimits limits_;
    Done done_;
    http::ClientStream* stream_ = nullptr;  // null when it has ended
    std::string message_;                   // of gRPC
    std::string applied_;
    std::uint64_t body_bytes_ = 0;
    int status_ = 0;
};

}  // namespace outrider::proxy
