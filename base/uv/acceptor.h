// A listening socket on a loop. Several loops listen on one address with SO_REUSEPORT.
#pragma once

#include <functional>

#include <uv.h>

#include "base/result.h"
#include "base/timer_wheel.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

// Opens, binds and listens; the socket is closed on exec and does not block. Port 0: the kernel picks one.
// A Unix socket's file is created, and replaces a stale one. With `reuse_port`, other sockets of this process
// share the address. With `check_in_use`, an existing listener on the address is an error.
// A socket on [::] also accepts IPv4. The kernel prefers an IPv4 socket that shares its port.
Result<int> open_listening_socket(const SocketAddress& address, bool reuse_port, bool check_in_use = true);
// Binds a socket that does not listen, beside those of open_listening_socket() with `reuse_port`. When these
// have closed, clients are refused, but neither another server nor an outgoing connection gets the TCP port.
Result<int> reserve_port(const SocketAddress& address);
// Replaces [::] by 0.0.0.0 where IPv6 is missing or disabled. Without `reuse_port`, open_listening_socket()
// does so itself.
SocketAddress fit_to_machine(const SocketAddress& address);
// Predicts whether open_listening_socket() would fail for the address. It does not listen, so no client can
// connect, and it neither creates nor removes a Unix socket's file.
Result<void> check_can_listen(const SocketAddress& address);
// Sets the TCP options that a listening socket passes on to its connections. open_listening_socket() calls
// it.
void set_client_options(int fd);
// Another descriptor of the same socket.
Result<int> share_socket(int fd);
SocketAddress local_address(int fd);

// Any code may use descriptors below `shared`. The rest, up to `all`, is reserved for kReserved acceptors.
struct OpenFiles {
    std::uint64_t shared = 0;
    std::uint64_t all = 0;
};
// Raises the soft limit of open files to the hard limit, less `reserved` (at most a quarter of it).
OpenFiles raise_open_files(std::uint64_t reserved = 0);

// Detects a reserved descriptor, obtained by chance while an acceptor had raised the limit. The caller must
// close it.
bool is_reserved_fd(int fd);

// Selects the descriptors that an acceptor may use. All kReserved acceptors share one thread, because the
// limit is process-wide.
enum class Descriptors : std::uint8_t { kShared, kReserved };

// An inherited socket outlives the process (service_manager.h). Its acceptor only stops accepting, and leaves
// new and queued connections to the next process.
enum class SocketOrigin : std::uint8_t { kOwn, kInherited };

class Acceptor final : private Timer {
  public:
    // `on_accept` gets a connected, non-blocking socket that it owns from then on.
    using OnAccept = std::function<void(int fd)>;

    // Takes over a listening socket.
    Acceptor(Loop& loop, int fd, OnAccept on_accept, Descriptors from = Descriptors::kShared,
             SocketOrigin origin = SocketOrigin::kOwn);
    // Starts a graceful close: new handshakes are dropped, and those in progress are still accepted. Call
    // close() a moment later. Closing at once would reset connections in mid-handshake.
    void refuse_new();
    // Accepts the connections in the kernel's queue, so that none is reset, and then closes the socket. The
    // acceptor is deleted once libuv has closed its handle.
    static void close(Acceptor* acceptor);

    SocketAddress address() const { return local_address(fd_); }
    // Connections that all acceptors of the process closed unserved, for want of a descriptor.
    static std::uint64_t shed_total();

  private:
    ~Acceptor() override = default;
    void listen();
    void on_timeout(Instant now) override;
    void accept_some(unsigned count_max);
    int accept_one();
    bool shed_one();

    Loop& loop_;
    uv_poll_t poll_{};
    int fd_;
    // This descriptor is closed when none is left, so that the accept queue can still be emptied.
    int spare_fd_;
    OnAccept on_accept_;
    Descriptors from_;
    SocketOrigin origin_;
};

// Returns a seed for Random from the kernel. It never fails.
std::uint64_t random_seed();

// Calls `f(signum)` on the loop's thread for each of the signals. One instance a process.
class Signals {
  public:
    Signals(Loop& loop, std::initializer_list<int> signums, std::function<void(int)> f);
    ~Signals();
    Signals(const Signals&) = delete;
    Signals& operator=(const Signals&) = delete;

  private:
    struct Watch;
    std::vector<Watch*> watches_;
    std::function<void(int)> f_;
};

}  // namespace outrider::uv
