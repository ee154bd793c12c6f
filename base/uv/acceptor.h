// Opens listening sockets, and accepts their connections on a loop. With SO_REUSEPORT, several loops listen
// on one address, each with its own socket.
//
// This file also provides the process-level facilities that a server needs: the open file limit, a random
// seed, and signal handling.
#pragma once

#include <functional>

#include <uv.h>

#include "base/result.h"
#include "base/timer_wheel.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

// Limits the unsent bytes that the kernel holds for each connection (TCP_NOTSENT_LOWAT).
inline constexpr int kUnsentMax = 32 * 1024;

// A client with a narrow window has this SO_RCVBUF (Acceptor::set_narrow_windows()).
inline constexpr int kNarrowBuffer = 4096;

// Returns a listening socket that the caller owns. The socket is non-blocking, and is closed on exec. An
// error names the address and the cause.
//   * For port 0, the kernel picks a port.
//   * A socket on [::] also accepts IPv4, unless an IPv4 socket shares its port.
//   * The file of a Unix socket is created, and replaces a stale one.
//   * `reuse_port` lets further sockets of this process listen on the same address.
//   * `check_in_use` makes an existing listener an error. Pass false only if that listener is this process.
Result<int> open_listening_socket(const SocketAddress& address, bool reuse_port, bool check_in_use = true);

// Returns a socket that is bound to a TCP port but does not listen. It can share the port with listeners that
// have `reuse_port`. While those listeners are closed, clients are refused, but no other server or outgoing
// connection can take the port.
Result<int> reserve_port(const SocketAddress& address);

// Returns `address`, with 0.0.0.0 in place of [::] if IPv6 is missing or disabled. open_listening_socket()
// calls this itself, except with `reuse_port`.
SocketAddress fit_to_machine(const SocketAddress& address);

// Predicts whether open_listening_socket() would fail for the address. It does not listen, so no client can
// connect, and it neither creates nor removes a Unix socket's file.
Result<void> check_can_listen(const SocketAddress& address);

// Enables keepalive on a listening socket, and limits the unsent bytes in the kernel. Accepted connections
// inherit both options. open_listening_socket() calls this itself.
void set_client_options(int fd);

// Duplicates a descriptor. The caller owns the copy, which is closed on exec. Fails if no descriptor is free.
Result<int> share_socket(int fd);

// Returns the address to which the socket is bound, with the port that the kernel picked.
SocketAddress local_address(int fd);

// Any code may use descriptors whose number is below `shared`. The numbers from there up to `all` are
// reserved, so that an acceptor with Descriptors::kReserved still works when the others have run out.
struct OpenFiles {
    std::uint64_t shared = 0;
    std::uint64_t all = 0;
};

// Sets the soft limit of open files to the hard limit minus `reserved`, and returns the limits in force. At
// most a quarter of the hard limit is reserved.
OpenFiles raise_open_files(std::uint64_t reserved = 0);

// Returns whether `fd` is a reserved descriptor, which the caller must then close. Any thread can get one by
// chance, while an acceptor briefly raises the limit.
bool is_reserved_fd(int fd);

// Selects the descriptors that an acceptor may use. All kReserved acceptors share one thread, because the
// limit is process-wide.
enum class Descriptors : std::uint8_t { kShared, kReserved };

// An inherited socket outlives the process (service_manager.h). Its acceptor only stops accepting, and leaves
// new and queued connections to the next process.
enum class SocketOrigin : std::uint8_t { kOwn, kInherited };

// Accepts the connections of one listening socket. Create an acceptor with new, and end it with close().
//
// The inherited timer resumes accepting after a lack of descriptors or memory has forced a pause.
class Acceptor final : private Timer {
  public:
    // Receives a connected, non-blocking socket, and takes ownership of it.
    using OnAccept = std::function<void(int fd)>;

    // Takes ownership of the listening socket `fd`, and starts to accept.
    Acceptor(Loop& loop, int fd, OnAccept on_accept, Descriptors from = Descriptors::kShared,
             SocketOrigin origin = SocketOrigin::kOwn);

    // While `narrow` is true, new connections start with a receive window of about 4 KiB instead of 64 KiB,
    // until their TcpStream widens it. This bounds what idle clients can send at once. It needs Linux 5.14,
    // and a socket that is not inherited.
    void set_narrow_windows(bool narrow);

    // Starts a graceful close: no new handshake begins, and those in progress are still accepted. Call
    // close() a moment later. Closing at once would reset connections in mid-handshake.
    void refuse_new();

    // Accepts the connections in the kernel's queue, so that none is reset, and then closes the socket. The
    // acceptor is deleted once libuv has closed its handle.
    static void close(Acceptor* acceptor);

    SocketAddress address() const { return local_address(fd_); }

    // Returns how many connections all acceptors of the process have closed unserved, for
    // lack of descriptors.
    static std::uint64_t shed_total();

  private:
    ~Acceptor() override = default;
    void listen();
    void on_timeout(Instant now) override;
    void accept_some(unsigned count_max);

    // Returns the connection's descriptor, or -1 with errno.
    int accept_one();

    // When descriptors run out, this accepts a connection with the spare one and closes it, so the client
    // fails fast. Returns false if another thread took that descriptor first.
    bool shed_one();

    Loop& loop_;
    uv_poll_t poll_{};
    int fd_;

    // When descriptors run out, shed_one() closes this one, so that it can still empty the accept queue.
    int spare_fd_;
    OnAccept on_accept_;
    Descriptors descriptors_;
    SocketOrigin origin_;

    // The socket had this SO_RCVBUF before set_narrow_windows(). It is 0 while the windows are not narrow.
    int usual_buffer_ = 0;
};

// Returns a seed for Random from the kernel. It never fails.
std::uint64_t random_seed();

// While this object lives, each of the signals calls `on_signal(signum)` on the loop's thread. A process has
// at most one instance.
class Signals {
  public:
    Signals(Loop& loop, std::initializer_list<int> signums, std::function<void(int)> on_signal);
    ~Signals();
    Signals(const Signals&) = delete;
    Signals& operator=(const Signals&) = delete;

  private:
    struct Watch;
    std::vector<Watch*> watches_;
    std::function<void(int)> on_signal_;
};

}  // namespace outrider::uv
