// The few system calls that the load generator and the backend share: a clock, sockets on loopback,
// an edge-triggered epoll with nanosecond timeouts.
//
// Each socket is registered once, as edge-triggered, so a connection needs only one epoll_ctl call.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include <sys/epoll.h>
#include <unistd.h>

namespace outrider::bench {

// CLOCK_MONOTONIC in nanoseconds.
std::uint64_t now_ns();

// Prints "PROGRAM: what: errno's text" and exits, because a benchmark cannot continue without its sockets.
[[noreturn]] void die(const std::string& what);

class Socket {
  public:
    Socket() = default;
    explicit Socket(int fd) : fd_(fd) {}
    Socket(Socket&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
    Socket& operator=(Socket&& other) noexcept {
        if (this != &other) {
            close();
            fd_ = std::exchange(other.fd_, -1);
        }
        return *this;
    }
    ~Socket() { close(); }

    int fd() const { return fd_; }
    bool open() const { return fd_ >= 0; }
    void close() {
        if (fd_ >= 0) ::close(std::exchange(fd_, -1));
    }

  private:
    int fd_ = -1;
};

// Calls die() if the port is in use.
Socket listen_on_loopback(std::uint16_t port);
// Returns a non-blocking socket with Nagle's algorithm off, or a closed Socket if there is nothing to accept.
Socket accept_from(const Socket& listener);
// Waits up to 5 s for the handshake. Returns a non-blocking socket, or a closed Socket if it is refused.
Socket connect_to_loopback(std::uint16_t port);

class Epoll {
  public:
    Epoll();

    // Registers the socket as edge-triggered, for reading and writing. Closing it ends the registration.
    void add(int fd, void* tag);
    // Without a timeout, waits forever. Returns at most one event per socket.
    std::span<const epoll_event> wait(std::optional<std::uint64_t> timeout_ns);

  private:
    Socket epoll_;
    std::vector<epoll_event> events_;
};

// Raises the limit of open files as far as the kernel allows, up to `wanted`. Returns the new limit.
std::uint64_t raise_open_files(std::uint64_t wanted);

}  // namespace outrider::bench
