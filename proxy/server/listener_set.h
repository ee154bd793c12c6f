// Owns the addresses on which the sidecar listens, from one configuration to the next. Main thread only.
//
// A change takes four steps: check(), open(), apply() and accept(). Only the first two can fail, and neither
// changes the set. A listener is identified by its name together with its configured address.
//
// A listener whose address has an inherited socket uses copies of that socket, one for each worker.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/result.h"
#include "base/uv/acceptor.h"
#include "base/uv/service_manager.h"
#include "base/uv/tcp_stream.h"
#include "proxy/server/pod.h"

namespace outrider::proxy {

class Worker;

// A listening socket that closes unless a worker takes it.
class OpenSocket {
  public:
    explicit OpenSocket(int fd) : fd_(fd) {}
    OpenSocket(OpenSocket&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
    OpenSocket& operator=(OpenSocket&&) = delete;
    ~OpenSocket();
    int fd() const { return fd_; }
    int release() { return std::exchange(fd_, -1); }

  private:
    int fd_;
};

class ListenerSet {
  public:
    using Wanted = std::vector<config::ListenerSettings>;
    struct Listener {
        std::string name;
        config::HostPort configured;
        uv::SocketAddress address;        // with port 0 resolved
        std::vector<OpenSocket> sockets;  // one per worker, until accept()
        uv::SocketOrigin origin = uv::SocketOrigin::kOwn;
        std::optional<OpenSocket> reservation{};  // while its port is closed
    };

    // All arguments must outlive this object.
    ListenerSet(uv::Loop& loop, const std::vector<std::unique_ptr<Worker>>& workers,
                const uv::InheritedSockets& inherited, const Pod& pod)
        : loop_(loop), workers_(workers), inherited_(inherited), pod_(pod) {}

    // Tests whether the new listeners could be opened. No client can connect to them meanwhile.
    Result<void> check(const Wanted& wanted) const;
    // Opens all new listeners, or none. Their connections wait in the kernel until accept().
    Result<std::vector<Listener>> open(const Wanted& wanted) const;
    // Adds what open() returned, and makes the workers close the listeners that are no longer wanted.
    void apply(const Wanted& wanted, std::vector<Listener> opened);
    // Gives the workers the sockets that they lack. They must have the snapshot that names these listeners.
    void accept();
    // Closes the sockets that accept() has not given away.
    void close_unaccepted();
    // Closes and reopens ports as `must_be_closed` says. A closed port stays reserved, and its connections
    // end in order. What fails is tried again by the next call. An inherited socket is not ours to close, and
    // a Unix socket would lose its file's permissions. Both stay open.
    void update_ports(FunctionRef<bool(const std::string& listener, bool is_closed)> must_be_closed);
    // Says why the last update_ports() could not reopen a port. Empty if it could.
    const std::string& reopen_problem() const { return reopen_problem_; }

    // Returns each listener's name and the address that it is bound to.
    std::vector<std::pair<std::string, uv::SocketAddress>> bound() const;
    bool uses_inherited_socket() const;

  private:
    void close_port(Listener& listener);
    Result<void> reopen_port(Listener& listener);
    bool has(const config::ListenerSettings& settings) const;
    bool owns(const uv::SocketAddress& address) const;
    Result<void> check_inherited(const Wanted& wanted) const;
    Result<uv::SocketAddress> address_of(const config::ListenerSettings& settings,
                                         const Wanted& wanted) const;
    Result<Listener> open_one(const config::ListenerSettings& settings, const Wanted& wanted,
                              const std::vector<Listener>& opened) const;

    uv::Loop& loop_;
    const std::vector<std::unique_ptr<Worker>>& workers_;
    const uv::InheritedSockets& inherited_;
    const Pod& pod_;
    std::vector<Listener> listeners_;
    // The workers finish the last handshakes of a removed listener, so its address stays in use for a moment.
    struct Removed {
        uv::SocketAddress address;
        Instant owned_until;
    };
    std::vector<Removed> removed_;
    std::string reopen_problem_;
};

}  // namespace outrider::proxy
