#include "base/http2/server.h"

#include <utility>

namespace outrider::http2 {

Result<void> Server::listen(const uv::SocketAddress& address, uv::Descriptors from) {
    const auto fd = uv::open_listening_socket(address, false);
    if (!fd) return Error{fd.error()};
    acceptor_ = new uv::Acceptor(loop_, *fd, [this](int accepted) { serve(accepted); }, from);
    return {};
}

Result<void> Server::listen_inherited(int fd, uv::Descriptors from) {
    const auto copy = uv::share_socket(fd);
    if (!copy) return Error{copy.error()};
    acceptor_ = new uv::Acceptor(
        loop_, *copy, [this](int accepted) { serve(accepted); }, from, uv::SocketOrigin::kInherited);
    return {};
}

void Server::serve(int fd) {
    const uv::Loop::Event event(loop_);
    make_room(fd);
    auto* connection = new http::ServerConnection(loop_, *this, scratch());
    connections_.push_back(*connection);
    ++connection_count_;
    if (!connection->start(fd)) {
        connection->close();
        return;
    }
    if (connection_count_ > connections_max_) connection->refuse(503, "too many connections");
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
