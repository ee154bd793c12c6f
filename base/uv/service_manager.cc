#include "base/uv/service_manager.h"

#include <cerrno>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <string>

#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/log.h"
#include "base/uv/acceptor.h"

namespace outrider::uv {
namespace {

constexpr int kFirstInheritedFd = 3;  // SD_LISTEN_FDS_START

std::string_view environment_text(const char* name) {
    const char* const value = std::getenv(name);
    return value != nullptr ? value : "";
}

// Returns -1 if the descriptor has no such option.
int socket_option(int fd, int level, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    return ::getsockopt(fd, level, name, &value, &size) == 0 ? value : -1;
}

// Returns 0, or the errno of the failure.
int send_datagram(std::string_view path, std::string_view text) {
    sockaddr_un to{};
    to.sun_family = AF_UNIX;
    if (path.size() >= sizeof to.sun_path) return ENAMETOOLONG;
    path.copy(to.sun_path, path.size());
    if (path.starts_with('@')) to.sun_path[0] = '\0';  // the abstract namespace

    const int fd = ::socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return errno;
    const auto size = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + path.size());
    const ssize_t sent =
        ::sendto(fd, text.data(), text.size(), MSG_NOSIGNAL, reinterpret_cast<const sockaddr*>(&to), size);
    const int error = sent < 0 ? errno : 0;
    ::close(fd);
    return error;
}

}  // namespace

Result<void> InheritedSockets::take() {
    // If LISTEN_PID is not this process's id, the LISTEN_* variables were meant for an ancestor process.
    if (environment_text("LISTEN_PID") != std::to_string(::getpid())) return {};
    const std::uint64_t count = parse_decimal(environment_text("LISTEN_FDS")).value_or(0);
    for (int fd = kFirstInheritedFd; sockets_.size() < count; ++fd) {
        if (socket_option(fd, SOL_SOCKET, SO_ACCEPTCONN) != 1 ||
            socket_option(fd, SOL_SOCKET, SO_TYPE) != SOCK_STREAM) {
            return Error{
                "LISTEN_FDS: descriptor " + std::to_string(fd) +
                " is not a listening stream socket; use ListenStream= and Accept=no in the socket unit"};
        }

        ::fcntl(fd, F_SETFD, FD_CLOEXEC);
        ::fcntl(fd, F_SETFL, ::fcntl(fd, F_GETFL) | O_NONBLOCK);
        const SocketAddress address = local_address(fd);
        if (!address.is_unix()) set_client_options(fd);
        const bool dual_stack = address.ip() == "::" && socket_option(fd, IPPROTO_IPV6, IPV6_V6ONLY) == 0;
        sockets_.push_back({.fd = fd, .address = address, .dual_stack = dual_stack});
    }
    return {};
}

const InheritedSocket* InheritedSockets::find(const SocketAddress& address) const {
    for (const InheritedSocket& inherited : sockets_) {
        if (inherited.address.text() == address.text() ||
            (inherited.dual_stack && address.ip() == "0.0.0.0" && address.port() == inherited.address.port()))
            return &inherited;
    }
    return nullptr;
}

void notify_service_manager(std::string_view state) {
    const std::string_view path = environment_text("NOTIFY_SOCKET");
    if (path.empty()) return;
    if (const int error = send_datagram(path, state); error != 0)
        log_warning("cannot send {} to NOTIFY_SOCKET: {}", state, error_text(-error));
}

}  // namespace outrider::uv
