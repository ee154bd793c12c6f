#include "base/uv/acceptor.h"

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <fstream>
#include <limits>
#include <utility>

#include <fcntl.h>
#include <linux/filter.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/check.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "base/uv/socket_option.h"

namespace outrider::uv {

namespace {
constexpr int kBacklog = 4096;  // the kernel's somaxconn bounds it
// Keepalive closes a connection after 60 s of silence and three unacknowledged probes.
constexpr int kClientIdleSeconds = 60;
constexpr int kProbeSeconds = 10;
constexpr int kProbes = 3;

// This limit keeps a flood of connections from starving other work. The rest is accepted in the next turn.
constexpr unsigned kAcceptsPerTurn = 64;
constexpr Duration kAcceptBackoff = std::chrono::milliseconds(100);  // after a resource shortage

int open_spare_fd() {
    return ::open("/dev/null", O_RDONLY | O_CLOEXEC);
}

std::atomic<std::uint64_t> first_reserved_fd{~std::uint64_t{0}};  // OpenFiles::shared
std::atomic<std::uint64_t> shed{0};
std::atomic<std::uint64_t> shed_reported{0};
// The whole process shares one throttle, because a flood sheds thousands of connections per second.
LogThrottle shed_log;

void count_shed(Instant now) {
    const std::uint64_t total = shed.fetch_add(1, std::memory_order_relaxed) + 1;
    if (!shed_log.allows(now)) return;
    log_warning(
        "out of file descriptors: closing new connections without serving them, {} since the last such "
        "message (raise the open file limit, or lower runtime.max_connections)",
        total - shed_reported.exchange(total));
}

// Makes the reserved descriptors (see OpenFiles) available for the lifetime of this object, by raising the
// soft limit on open files to the hard limit. The limit is process-wide, so another thread may get a reserved
// descriptor in the meantime. That thread detects this with is_reserved_fd(), and closes it.
class ReservedFdScope {
  public:
    ReservedFdScope() {
        if (::getrlimit(RLIMIT_NOFILE, &before_) != 0) return;
        const rlimit all{before_.rlim_max, before_.rlim_max};
        ::setrlimit(RLIMIT_NOFILE, &all);
    }
    ~ReservedFdScope() {
        if (before_.rlim_max != 0) ::setrlimit(RLIMIT_NOFILE, &before_);
    }
    ReservedFdScope(const ReservedFdScope&) = delete;
    ReservedFdScope& operator=(const ReservedFdScope&) = delete;

  private:
    rlimit before_{};
};

// Returns true if the path holds a Unix socket file that may be deleted. That is the case if the caller knows
// that the file is its own (`ours` is true), or if no process listens on the socket anymore.
bool is_replaceable_socket(const SocketAddress& address, bool ours) {
    struct stat file{};
    if (::lstat(address.path().c_str(), &file) != 0 || !S_ISSOCK(file.st_mode)) return false;
    if (ours) return true;
    const int probe = ::socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (probe < 0) return false;
    const bool refused = ::connect(probe, address.raw(), address.size()) != 0 && errno == ECONNREFUSED;
    ::close(probe);
    return refused;
}

// Returns 0, or the errno with which bind() would fail.
int unix_bind_error(const SocketAddress& address) {
    const std::string path = address.path();
    struct stat file{};
    if (::lstat(path.c_str(), &file) == 0 && !is_replaceable_socket(address, /*ours=*/false))
        return EADDRINUSE;
    const std::string directory = path.substr(0, path.rfind('/') + 1) + ".";
    return ::faccessat(AT_FDCWD, directory.c_str(), W_OK | X_OK, AT_EACCESS) == 0 ? 0 : errno;
}

// Lets an IPv6 socket accept IPv4 too. The default depends on net.ipv6.bindv6only.
void accept_both_families(int fd, const SocketAddress& address) {
    const int off = 0;
    if (address.storage.ss_family == AF_INET6) ::setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
}

// Returns true if the machine supports IPv6 sockets and some interface has an IPv6 address. The second check
// is needed with net.ipv6.conf.all.disable_ipv6: a socket can then still bind to [::], although not even the
// loopback interface has an IPv6 address.
bool has_ipv6() {
    const int fd = ::socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return errno != EAFNOSUPPORT;
    ::close(fd);
    std::ifstream addresses("/proc/net/if_inet6");
    return !addresses || addresses.peek() != std::ifstream::traits_type::eof();
}

// Returns 0, or the errno of a test bind(). Without SO_REUSEPORT, that bind() fails if any other socket
// listens on the port.
int tcp_bind_error(const SocketAddress& address) {
    const int fd = ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return errno;
    const int on = 1;
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    accept_both_families(fd, address);
    const int error = ::bind(fd, address.raw(), address.size()) == 0 ? 0 : errno;
    ::close(fd);
    return error;
}
}  // namespace

SocketAddress fit_to_machine(const SocketAddress& address) {
    return address.ip() == "::" && !has_ipv6() ? *SocketAddress::parse("0.0.0.0", address.port()) : address;
}

Result<void> check_can_listen(const SocketAddress& address) {
    const int error = address.is_unix() ? unix_bind_error(address) : tcp_bind_error(address);
    if (error == 0) return {};
    return os_error("cannot listen on " + address.text(), -error);
}

void set_client_options(int fd) {
    const int on = 1;
    // Accepted sockets inherit this limit. Otherwise the kernel buffers up to tcp_wmem's maximum (4 MiB) for
    // each client that does not read. 600 such clients put a 24 GiB machine under TCP memory pressure.
    ::setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kUnsentMax, sizeof kUnsentMax);
    // Keepalive is inherited too. It detects an idle client that vanished without a FIN.
    ::setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    ::setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &kClientIdleSeconds, sizeof kClientIdleSeconds);
    ::setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &kProbeSeconds, sizeof kProbeSeconds);
    ::setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &kProbes, sizeof kProbes);
}

Result<int> open_listening_socket(const SocketAddress& wanted, bool reuse_port, bool check_in_use) {
    const SocketAddress address = reuse_port ? wanted : fit_to_machine(wanted);
    const auto failed = [&](const char* what, int fd) {
        const int error = errno;
        if (fd >= 0) ::close(fd);
        return os_error(std::string("cannot ") + what + " " + address.text(), -error);
    };

    // SO_REUSEPORT would silently share the port with another process of the same user.
    if (reuse_port && check_in_use && !address.is_unix() && address.port() != 0) {
        if (auto ok = check_can_listen(address); !ok) return ok.error();
    }
    const int fd = ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return failed("open a socket for", fd);
    if (address.is_unix()) {
        if (is_replaceable_socket(address, !check_in_use)) ::unlink(address.path().c_str());
        if (::bind(fd, address.raw(), address.size()) != 0) return failed("listen on", fd);
        if (::listen(fd, kBacklog) != 0) return failed("listen on", fd);
        return fd;
    }
    const int on = 1;
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (reuse_port) ::setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    accept_both_families(fd, address);
    set_client_options(fd);
    if (::bind(fd, address.raw(), address.size()) != 0) return failed("listen on", fd);
    if (::listen(fd, kBacklog) != 0) return failed("listen on", fd);
    return fd;
}

Result<int> reserve_port(const SocketAddress& address) {
    const int fd = ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return os_error("cannot open a socket", -errno);
    const int on = 1;
    const int off = 0;
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    accept_both_families(fd, address);
    if (::bind(fd, address.raw(), address.size()) != 0) {
        const int error = errno;
        ::close(fd);
        return os_error("cannot reserve " + address.text(), -error);
    }
    // Clear SO_REUSEADDR. Otherwise any other server could bind to the same address, because this socket is
    // not listening.
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &off, sizeof off);
    return fd;
}

Result<int> share_socket(int fd) {
#ifdef __SANITIZE_THREAD__
    // ThreadSanitizer does not see fcntl, and would confuse the copy with a closed socket of the same number.
    const int copy = ::dup(fd);
    if (copy >= 0) ::fcntl(copy, F_SETFD, FD_CLOEXEC);
#else
    const int copy = ::fcntl(fd, F_DUPFD_CLOEXEC, 0);
#endif
    if (copy < 0) return os_error("cannot share a socket", -errno);
    return copy;
}

SocketAddress local_address(int fd) {
    SocketAddress out;
    socklen_t size = sizeof out.storage;
    ::getsockname(fd, reinterpret_cast<sockaddr*>(&out.storage), &size);
    return out;
}

Acceptor::Acceptor(Loop& loop, int fd, OnAccept on_accept, Descriptors from, SocketOrigin origin)
    : loop_(loop),
      fd_(fd),
      spare_fd_(open_spare_fd()),
      on_accept_(std::move(on_accept)),
      descriptors_(from),
      origin_(origin) {
    require(uv_poll_init(loop.raw(), &poll_, fd) == 0, "a listening socket can be polled");
    poll_.data = this;
    listen();
}

void Acceptor::listen() {
    uv_poll_start(&poll_, UV_READABLE, [](uv_poll_t* handle, int, int) {
        auto* acceptor = static_cast<Acceptor*>(handle->data);
        const Loop::Event event(acceptor->loop_);
        acceptor->accept_some(kAcceptsPerTurn);
    });
}

void Acceptor::on_timeout(Instant) {
    listen();
}

void Acceptor::accept_some(unsigned count_max) {
    for (unsigned i = 0; i < count_max; ++i) {
        const int fd = accept_one();
        if (fd >= 0) {
            if (descriptors_ == Descriptors::kShared && is_reserved_fd(fd)) {
                ::close(fd);
                count_shed(loop_.now());
            } else {
                on_accept_(fd);
            }
            continue;
        }

        if (errno == EINTR || errno == ECONNABORTED) continue;
        const bool no_descriptor = errno == EMFILE || errno == ENFILE;
        if (no_descriptor && shed_one()) continue;
        if (no_descriptor || errno == ENOMEM || errno == ENOBUFS) {
            // The poll is level-triggered, so without a pause the loop would spin.
            uv_poll_stop(&poll_);
            loop_.schedule(*this, kAcceptBackoff);
        }
        return;
    }
}

int Acceptor::accept_one() {
    const auto accept = [this] { return ::accept4(fd_, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC); };
    const int fd = accept();
    if (fd >= 0 || errno != EMFILE || descriptors_ != Descriptors::kReserved) return fd;

    int error = 0;
    int taken = -1;
    {
        const ReservedFdScope raised_limit;
        taken = accept();
        error = errno;
    }
    errno = error;
    return taken;
}

std::uint64_t Acceptor::shed_total() {
    return shed.load(std::memory_order_relaxed);
}

bool Acceptor::shed_one() {
    if (spare_fd_ >= 0) ::close(spare_fd_);
    const int fd = ::accept4(fd_, nullptr, nullptr, SOCK_CLOEXEC);
    if (fd >= 0) ::close(fd);
    spare_fd_ = open_spare_fd();
    if (fd < 0) return false;
    count_shed(loop_.now());
    return true;
}

// The buffer must end up unlocked. A locked one would also limit the window's scale, which lasts for the
// whole connection (RFC 7323, section 2.2).
void Acceptor::set_narrow_windows(bool narrow) {
    if (narrow == (usual_buffer_ != 0) || origin_ == SocketOrigin::kInherited || !unlock_buffers(fd_)) return;
    int bytes = kNarrowBuffer;
    if (narrow) {
        socklen_t size = sizeof usual_buffer_;
        ::getsockopt(fd_, SOL_SOCKET, SO_RCVBUF, &usual_buffer_, &size);
    } else {
        bytes = std::exchange(usual_buffer_, 0) / 2;  // the kernel doubles it
    }
    ::setsockopt(fd_, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof bytes);
    unlock_buffers(fd_);
}

void Acceptor::refuse_new() {
    if (origin_ == SocketOrigin::kInherited) {
        uv_poll_stop(&poll_);
        loop_.cancel(*this);
        return;
    }
    if (address().is_unix()) return;  // no handshake to wait for

    // Attach a classic BPF filter that drops new connection attempts (SYN without ACK). Handshakes in
    // progress still complete, because their final ACKs pass. A client whose SYN was dropped retries a second
    // later. The socket has closed by then, so the client gets a clean refusal.
    sock_filter program[] = {
        {BPF_LD | BPF_B | BPF_ABS, 0, 0, 13},     // the flags
        {BPF_ALU | BPF_AND | BPF_K, 0, 0, 0x12},  // ACK | SYN
        {BPF_JMP | BPF_JEQ | BPF_K, 0, 1, 0x02},  // SYN alone
        {BPF_RET | BPF_K, 0, 0, 0},               // drop
        {BPF_RET | BPF_K, 0, 0, 0xFFFFFFFFu},     // pass
    };
    const sock_fprog filter{sizeof program / sizeof *program, program};
    if (::setsockopt(fd_, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter) == 0) return;

    // Since Linux commit 5d39580f68e6, that filter needs CAP_NET_ADMIN. As a fallback, bind the socket to an
    // interface that does not exist, which any user may do since Linux 5.7. New SYNs then no longer reach the
    // socket. Handshakes in progress still complete, and their connections do not inherit the binding.
    const int missing_interface = std::numeric_limits<int>::max();
    if (::setsockopt(fd_, SOL_SOCKET, SO_BINDTOIFINDEX, &missing_interface, sizeof missing_interface) == 0)
        return;
    const std::string cause = error_text(-errno);
    log_warning("cannot stop new connections to {}: {}; a client that connects while it closes may be reset",
                address().text(), cause);
}

void Acceptor::close(Acceptor* acceptor) {
    if (acceptor->origin_ == SocketOrigin::kOwn) {
        const Loop::Event event(acceptor->loop_);
        acceptor->accept_some(4 * kBacklog);
    }

    const int fd = acceptor->fd_;
    acceptor->loop_.cancel(*acceptor);
    uv_close(reinterpret_cast<uv_handle_t*>(&acceptor->poll_), [](uv_handle_t* handle) {
        auto* done = static_cast<Acceptor*>(handle->data);
        if (done->spare_fd_ >= 0) ::close(done->spare_fd_);
        delete done;
    });
    // Close the socket now rather than in the callback, so that no handshake completes in between. But close
    // it only after uv_close() has removed the descriptor from epoll, because another thread may reuse the
    // number of a closed descriptor.
    ::close(fd);
}

std::uint64_t random_seed() {
    std::uint64_t seed = 0;
    if (::getrandom(&seed, sizeof seed, 0) != sizeof seed) {
        seed = static_cast<std::uint64_t>(read_clock().time_since_epoch().count());
    }
    return seed;
}

bool is_reserved_fd(int fd) {
    return static_cast<std::uint64_t>(fd) >= first_reserved_fd.load(std::memory_order_relaxed);
}

OpenFiles raise_open_files(std::uint64_t reserved) {
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return {};
    const std::uint64_t shared = limit.rlim_max - std::min<std::uint64_t>(reserved, limit.rlim_max / 4);
    const rlimit wanted{shared, limit.rlim_max};
    if (::setrlimit(RLIMIT_NOFILE, &wanted) == 0) {
        first_reserved_fd = shared;
        return {.shared = shared, .all = limit.rlim_max};
    }
    return {.shared = limit.rlim_cur, .all = limit.rlim_cur};
}

struct Signals::Watch {
    uv_signal_t handle{};
    Signals* owner = nullptr;
    Loop* loop = nullptr;
};

Signals::Signals(Loop& loop, std::initializer_list<int> signums, std::function<void(int)> on_signal)
    : on_signal_(std::move(on_signal)) {
    for (const int signum : signums) {
        auto* watch = new Watch;
        watch->owner = this;
        watch->loop = &loop;
        uv_signal_init(loop.raw(), &watch->handle);
        watch->handle.data = watch;
        uv_signal_start(
            &watch->handle,
            [](uv_signal_t* handle, int number) {
                auto* fired = static_cast<Watch*>(handle->data);
                const Loop::Event event(*fired->loop);
                fired->owner->on_signal_(number);
            },
            signum);
        watches_.push_back(watch);
    }
}

Signals::~Signals() {
    for (Watch* watch : watches_) {
        uv_close(reinterpret_cast<uv_handle_t*>(&watch->handle),
                 [](uv_handle_t* handle) { delete static_cast<Watch*>(handle->data); });
    }
}

}  // namespace outrider::uv
