#include "base/http2/server.h"

#include <utility>

namespace outrider::http2 {

http::ServerLimits page_limits(Duration idle_timeout) {
    http::ServerLimits limits;
    limits.header_timeout = std::chrono::seconds(10);
    limits.body_idle_timeout = std::chrono::seconds(10);
    limits.idle_timeout = idle_timeout;

    // Disable HTTP/2, which would let one connection request many pages in parallel. The connection limit
    // then also bounds how many pages are built at once.
    limits.http2 = false;
    return limits;
}

Result<void> Server::listen(const uv::SocketAddress& address, uv::Descriptors from) {
    const auto fd = uv::open_listening_socket(address, /*reuse_port=*/false);
    if (!fd) return fd.error();
    acceptor_ = new uv::Acceptor(loop_, *fd, [this](int accepted) { serve(accepted); }, from);
    return {};
}

Result<void> Server::listen_inherited(int fd, uv::Descriptors from) {
    const auto copy = uv::share_socket(fd);
    if (!copy) return copy.error();
    acceptor_ = new uv::Acceptor(
        loop_, *copy, [this](int accepted) { serve(accepted); }, from, uv::SocketOrigin::kInherited);
    return {};
}

bool Server::make_room(int fd) {
    // Some file descriptors are reserved for servers like this one (uv::OpenFiles). Each port may use a third
    // of the reserved descriptors, so that some remain for accept(). When this port has used its third, evict
    // a connection that holds a reserved descriptor. Freeing an unreserved descriptor would not help, because
    // any listener could take it.
    const uv::OpenFiles& files = capacity_.files;
    if (files.all > files.shared && std::cmp_greater_equal(fd, files.shared)) {
        std::uint64_t reserved_in_use = 0;
        for (const http::AcceptedConnection& connection : connections_)
            reserved_in_use += std::cmp_greater_equal(connection.transport().fd(), files.shared) ? 1 : 0;
        if (reserved_in_use >= (files.all - files.shared) / 3) evict(files.shared);
    }

    if (connection_count_ < capacity_.connections_max) return true;

    // connection_count_ includes connections that are closing, so count the open ones here. Refused
    // connections stay open for a while (base/http/linger.h), so the count may exceed the limit, and several
    // evictions may be needed.
    std::size_t open = 0;
    for (const http::AcceptedConnection& connection : connections_)
        open += connection.transport().closing() ? 0 : 1;
    while (open >= capacity_.connections_max && evict(0))
        --open;
    return open < capacity_.connections_max;
}

bool Server::evict(std::uint64_t fd_min) {
    http::AcceptedConnection* victim = nullptr;
    for (http::AcceptedConnection& connection : connections_) {
        if (connection.transport().closing() || std::cmp_less(connection.transport().fd(), fd_min)) continue;
        if (connection.in_flight() == 0) {
            victim = &connection;
            break;
        }
        if (victim == nullptr && (capacity_.evicts_busy || connection.stalled_since())) victim = &connection;
    }

    if (victim == nullptr) return false;
    victim->kill(http::AbortReason::kShutdown);

    // After the first kill(), an HTTP/2 connection may still be waiting for its client. The second call
    // closes the socket.
    if (!victim->transport().closing()) victim->kill(http::AbortReason::kShutdown);
    return true;
}

void Server::serve(int fd) {
    const uv::Loop::Event event(loop_);
    const bool fits = make_room(fd);
    auto* connection = new http::ServerConnection(loop_, *this, scratch());
    connections_.push_back(*connection);
    ++connection_count_;
    if (!connection->start(fd)) {
        connection->close();
        return;
    }
    if (!fits) connection->refuse(503, "too many connections");
    if (draining_) connection->drain();
}

void Server::stop_listening() {
    if (acceptor_ != nullptr) uv::Acceptor::close(std::exchange(acceptor_, nullptr));
}

void Server::drain(std::function<void()> done) {
    draining_ = true;
    stop_listening();
    for (http::AcceptedConnection& connection : connections_)
        connection.drain();
    done_ = std::move(done);
    notify_if_empty();
}

void Server::kill() {
    stop_listening();
    for (http::AcceptedConnection& connection : connections_)
        connection.kill(http::AbortReason::kShutdown);
}

void Server::on_connection_closed(http::AcceptedConnection& connection) {
    delete &connection;
    --connection_count_;
    notify_if_empty();
}

void Server::notify_if_empty() {
    if (connection_count_ == 0 && done_) std::exchange(done_, nullptr)();
}

}  // namespace outrider::http2
