// Opens and closes the listening sockets as the configuration changes, and hands them to the workers. It runs
// on the main thread.
//
// A change takes four steps: check(), open(), apply() and accept(). Only the first two can fail, and neither
// changes the set. A listener is identified by its name together with its configured address.
//
// If the service manager has passed a socket for a listener's address (socket activation), each worker gets a
// duplicate of that inherited socket.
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

// Owns a socket's descriptor, and closes it unless release() was called.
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

        // While the port is closed, this bound socket keeps other processes from taking it.
        std::optional<OpenSocket> reservation{};
    };

    // All arguments must outlive this object.
    ListenerSet(uv::Loop& loop, const std::vector<std::unique_ptr<Worker>>& workers,
                const uv::InheritedSockets& inherited, const Pod& pod)
        : loop_(loop), workers_(workers), inherited_(inherited), pod_(pod) {}

    // Fails if a new listener of `wanted` could not be opened, and names that listener. No client can connect
    // during the test.
    Result<void> check(const Wanted& wanted) const;

    // Opens the new listeners of `wanted`, and returns them. After an error, none stays open. Their
    // connections wait in the kernel until accept().
    Result<std::vector<Listener>> open(const Wanted& wanted) const;

    // Adds what open() returned, and makes the workers close the listeners that are no longer wanted.
    void apply(const Wanted& wanted, std::vector<Listener> opened);

    // Hands the new sockets to the workers. Publish the snapshot with these listeners first.
    void accept();

    // Closes the sockets that accept() has not given away.
    void close_unaccepted();

    // Asks `must_be_closed` about each listener, and closes or reopens its port. A closed port stays
    // reserved, and its connections drain. The next call retries whatever has failed.
    //
    // Inherited sockets stay open, because the service manager owns them. Unix sockets stay open too, because
    // their files would lose their permissions.
    void update_ports(FunctionRef<bool(const std::string& listener, bool is_closed)> must_be_closed);

    // Returns why the last update_ports() could not reopen a port, or an empty string if nothing failed.
    const std::string& reopen_problem() const { return reopen_problem_; }

    // Returns each listener's name and the address that it is bound to.
    std::vector<std::pair<std::string, uv::SocketAddress>> bound() const;

    bool uses_inherited_socket() const;

  private:
    void close_port(Listener& listener);
    Result<void> reopen_port(Listener& listener);
    // Returns true if the set has a listener with the same name and configured address.
    bool has(const config::ListenerSettings& settings) const;
    bool owns(const uv::SocketAddress& address) const;
    Result<void> check_inherited(const Wanted& wanted) const;
    Result<uv::SocketAddress> address_of(const config::ListenerSettings& settings,
                                         const Wanted& wanted) const;
    // Opens one socket for each worker. `opened` holds the listeners that this change has opened so far.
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
