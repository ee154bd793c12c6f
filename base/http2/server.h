// A listening socket and its HTTP/1.1 and HTTP/2 connections. The admin interface, the API and the demo
// derive from it and supply the handlers. Proxy workers manage their own connections, since they migrate
// them.
#pragma once

#include <functional>
#include <limits>
#include <memory>

#include "base/http2/server_connection.h"
#include "base/list.h"
#include "base/result.h"
#include "base/uv/acceptor.h"

namespace outrider::http2 {

// A port that serves only pages, such as probes, has these bounds.
inline constexpr std::size_t kPageConnectionsMax = 256;
http::ServerLimits page_limits(Duration idle_timeout = std::chrono::seconds(5));

// Says what a full port does, so that slow and idle clients lock no probe out. It closes the connection
// without a request whose last request began first; or else a stalled one
// (http::RequestHandler::stalled_since).
struct Capacity {
    std::size_t connections_max = std::numeric_limits<std::size_t>::max();
    // If all connections are busy, true closes the oldest, and false responds to the new one with 503.
    bool evicts_busy = true;
    uv::OpenFiles files{};  // for Descriptors::kReserved
};

class Server : public ServerHandler {
  public:
    Server(uv::Loop& loop, const http::ServerLimits& limits, const Capacity& capacity = {})
        : loop_(loop), limits_(std::make_shared<http::ServerLimits>(limits)), capacity_(capacity) {}
    ~Server() override { stop_listening(); }

    Result<void> listen(const uv::SocketAddress& address, uv::Descriptors from = uv::Descriptors::kShared);
    // Listens on a copy of an inherited socket.
    Result<void> listen_inherited(int fd, uv::Descriptors from);
    uv::SocketAddress address() const { return acceptor_->address(); }  // while it listens
    std::size_t connections() const { return connection_count_; }

    // Stops listening. Each connection ends after its responses. Calls `done` once when none is left.
    void drain(std::function<void()> done);
    // Stops listening, and aborts every connection.
    void kill();

  protected:
    // Call this for each request.
    void mark_used(http::AcceptedConnection& connection) { connections_.push_back(connection); }

    uv::Loop& loop_;
    List<http::AcceptedConnection> connections_;  // oldest first

  private:
    const std::shared_ptr<const http::ServerLimits>& limits() const override { return limits_; }
    void on_connection_closed(http::AcceptedConnection& connection) override;
    void on_connection_replaced(http::AcceptedConnection& connection) override {
        connections_.push_back(connection);
    }
    void serve(int fd);
    bool make_room(int fd);
    bool evict(std::uint64_t fd_min);
    void stop_listening();
    void notify_if_empty();

    const std::shared_ptr<const http::ServerLimits> limits_;
    const Capacity capacity_;
    uv::Acceptor* acceptor_ = nullptr;
    std::size_t connection_count_ = 0;
    bool draining_ = false;
    std::function<void()> done_;
};

}  // namespace outrider::http2
