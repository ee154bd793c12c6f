// Replaces libuv and the system calls below base/uv at link time, so that sim_proxy runs the product's own
// object files unchanged.
//
// libuv's functions are defined here, and so take precedence over those of the shared library. The system
// calls are wrapped (--wrap, see CMakeLists.txt), because real descriptors still need the real calls. Loops
// do not have threads: each iteration of each loop is an event of the World.
#include <algorithm>
#include <cerrno>
#include <cstring>
#include <ctime>
#include <list>
#include <unordered_map>
#include <utility>
#include <vector>

#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <uv.h>

#include "base/check.h"
#include "tests/sim/proxy/network.h"

namespace outrider::sim_proxy {
namespace {

using namespace std::chrono_literals;

class VirtualLoop;

// Holds the state of a libuv handle of any type.
struct Handle {
    struct Write {
        uv_write_t* request;
        uv_write_cb done;
        std::string_view rest;
    };

    bool ready() const;
    void dispatch();
    void read();
    void flush_writes();
    void finish_close();

    VirtualLoop* loop = nullptr;
    uv_handle_t* raw = nullptr;
    std::function<void()> callback;  // unused by streams
    std::optional<Instant> due;      // timer, async
    Socket* socket = nullptr;        // stream, poll
    uv_alloc_cb allocate = nullptr;
    uv_read_cb on_read = nullptr;  // null unless reading
    uv_connect_t* connecting = nullptr;
    uv_connect_cb on_connect = nullptr;
    std::list<Write> writes;
    bool closing = false;
    uv_close_cb on_close = nullptr;
};

std::unordered_map<const void*, Handle*> handles_by_address;

class VirtualLoop {
  public:
    VirtualLoop() { wake(); }

    Handle& add(void* raw) {
        Handle& handle = handles_.emplace_back();
        handle.loop = this;
        handle.raw = static_cast<uv_handle_t*>(raw);
        handles_by_address[raw] = &handle;
        return handle;
    }

    // A loop wakes up late, as it would on a busy machine, so one poll can report several events.
    void wake() {
        if (waking_) return;
        waking_ = true;
        Dice& dice = World::current()->dice();
        World::current()->after(dice.between(1us, dice.chance(0.05) ? 1ms : 50us), [this] { turn(); });
    }
    void wake_if_ready() {
        if (std::any_of(handles_.begin(), handles_.end(),
                        [](const Handle& h) { return h.closing || h.ready(); }))
            wake();
    }
    void stop() { stopped_ = true; }

    void finish_closes() {
        for (auto it = handles_.begin(); it != handles_.end();) {
            if (!it->closing) {
                ++it;
                continue;
            }
            it->finish_close();
            it = handles_.erase(it);
        }
    }
    bool empty() const { return handles_.empty(); }

  private:
    // Runs libuv's phases from the return of one poll to the start of the next. Time passes only in the poll.
    void turn() {
        if (stopped_) return;
        std::vector<Handle*> polled;
        for (Handle& handle : handles_) {
            if (handle.raw->type != UV_TIMER && handle.ready()) polled.push_back(&handle);
        }
        for (std::size_t left = polled.size(); left > 0; --left) {
            std::swap(polled[World::current()->dice().below(left)], polled[left - 1]);
            if (polled[left - 1]->ready()) polled[left - 1]->dispatch();
        }
        finish_closes();
        for (Handle& handle : handles_) {
            if (handle.raw->type == UV_TIMER && handle.ready()) handle.dispatch();
        }
        for (Handle& handle : handles_) {
            if (handle.raw->type == UV_PREPARE) handle.callback();
        }
        waking_ = false;
        wake_if_ready();
    }

    std::list<Handle> handles_;
    bool waking_ = false;
    bool stopped_ = false;
};

std::unordered_map<const uv_loop_t*, VirtualLoop> loops_by_address;

bool Handle::ready() const {
    if (closing) return false;
    if (socket == nullptr) return due && *due <= World::current()->now();
    if (raw->type == UV_POLL) return callback && socket->readable();
    if (connecting != nullptr) return socket->connect_result.has_value();
    return (on_read != nullptr && socket->readable()) || (!writes.empty() && socket->writable());
}

void Handle::dispatch() {
    if (raw->type != UV_TCP) {
        due.reset();
        const std::function<void()> running = callback;  // may replace itself
        running();
    } else if (connecting != nullptr) {
        on_connect(std::exchange(connecting, nullptr), *socket->connect_result);
    } else {
        if (on_read != nullptr && socket->readable()) read();
        flush_writes();
    }
}

void Handle::read() {
    uv_buf_t buffer{};
    allocate(raw, 0, &buffer);
    const long size = socket->read(buffer.base, buffer.len, /*peek=*/false);
    const uv_read_cb deliver = size > 0 ? on_read : std::exchange(on_read, nullptr);
    deliver(reinterpret_cast<uv_stream_t*>(raw), size == 0 ? long{UV_EOF} : size, &buffer);
}

void Handle::flush_writes() {
    while (!closing && !writes.empty()) {
        const long size = socket->write(writes.front().rest);
        if (size == -EAGAIN) return;
        if (size > 0) writes.front().rest.remove_prefix(static_cast<std::size_t>(size));
        if (size > 0 && !writes.front().rest.empty()) return;
        const Write write = writes.front();
        writes.pop_front();
        write.done(write.request, size < 0 ? static_cast<int>(size) : 0);
    }
}

void Handle::finish_close() {
    if (connecting != nullptr) on_connect(connecting, UV_ECANCELED);
    for (const Write& write : writes)
        write.done(write.request, UV_ECANCELED);
    // The owner may still use its handle within the callback.
    if (on_close != nullptr) on_close(raw);
    if (const auto it = handles_by_address.find(raw); it->second == this) handles_by_address.erase(it);
}

Handle* find_handle(const void* raw) {
    const auto it = handles_by_address.find(raw);
    return it == handles_by_address.end() ? nullptr : it->second;
}

Handle& handle_of(const void* raw) {
    return *handles_by_address.at(raw);
}

template <typename Raw>
Handle& init_handle(uv_loop_t* loop, Raw* raw, uv_handle_type type) {
    raw->loop = loop;
    raw->type = type;
    return loops_by_address.at(loop).add(raw);
}

Socket* find_socket(int fd) {
    return Network::current() != nullptr ? Network::current()->find(fd) : nullptr;
}

int attach_socket(Handle& handle, int fd) {
    handle.socket = find_socket(fd);
    require(handle.socket != nullptr, "a simulated loop polls only simulated sockets");
    handle.socket->on_change = [&handle] {
        if (handle.ready()) handle.loop->wake();
    };
    return 0;
}

void close_handle(Handle& handle, uv_close_cb on_close, bool reset) {
    require(!handle.closing, "a handle is closed once");
    handle.closing = true;
    handle.on_close = on_close;
    Socket* const socket = std::exchange(handle.socket, nullptr);
    if (socket != nullptr) socket->on_change = nullptr;
    if (socket != nullptr && handle.raw->type == UV_TCP) socket->close(reset);
    handle.loop->wake();
}

int fail_with(long error) {
    errno = static_cast<int>(-error);
    return -1;
}

}  // namespace

// With C linkage, these are the functions that uv.h declares, whatever the namespace.
extern "C" {

// ---- loops ------------------------------------------------------------------------------------------------

int uv_loop_init(uv_loop_t* loop) {
    loops_by_address.try_emplace(loop);
    return 0;
}

// Only the destructor of uv::Loop gets here.
int uv_run(uv_loop_t* loop, uv_run_mode) {
    loops_by_address.at(loop).finish_closes();
    return 0;
}

void uv_stop(uv_loop_t* loop) {
    loops_by_address.at(loop).stop();
}

int uv_loop_close(uv_loop_t* loop) {
    return loops_by_address.extract(loop).mapped().empty() ? 0 : UV_EBUSY;
}

void uv_update_time(uv_loop_t*) {}

void uv_close(uv_handle_t* handle, uv_close_cb on_close) {
    close_handle(handle_of(handle), on_close, /*reset=*/false);
}

int uv_is_closing(const uv_handle_t* handle) {
    return handle_of(handle).closing;
}

int uv_timer_init(uv_loop_t* loop, uv_timer_t* timer) {
    init_handle(loop, timer, UV_TIMER);
    return 0;
}

int uv_timer_start(uv_timer_t* timer, uv_timer_cb callback, std::uint64_t millis, std::uint64_t) {
    Handle& handle = handle_of(timer);
    const Duration delay = std::chrono::milliseconds(millis);
    handle.callback = [=] { callback(timer); };
    handle.due = World::current()->now() + delay;
    World::current()->after(delay, [loop = handle.loop] { loop->wake_if_ready(); });
    return 0;
}

int uv_timer_stop(uv_timer_t* timer) {
    handle_of(timer).due.reset();
    return 0;
}

int uv_prepare_init(uv_loop_t* loop, uv_prepare_t* prepare) {
    init_handle(loop, prepare, UV_PREPARE);
    return 0;
}

int uv_prepare_start(uv_prepare_t* prepare, uv_prepare_cb callback) {
    handle_of(prepare).callback = [=] { callback(prepare); };
    return 0;
}

// An idle handle only keeps the poll from sleeping, which makes no difference on virtual time.
int uv_idle_init(uv_loop_t* loop, uv_idle_t* idle) {
    init_handle(loop, idle, UV_IDLE);
    return 0;
}

int uv_idle_start(uv_idle_t*, uv_idle_cb) {
    return 0;
}

int uv_idle_stop(uv_idle_t*) {
    return 0;
}

int uv_async_init(uv_loop_t* loop, uv_async_t* async, uv_async_cb callback) {
    init_handle(loop, async, UV_ASYNC).callback = [=] { callback(async); };
    return 0;
}

int uv_async_send(uv_async_t* async) {
    Handle& handle = handle_of(async);
    handle.due = World::current()->now();
    handle.loop->wake();
    return 0;
}

int uv_poll_init(uv_loop_t* loop, uv_poll_t* poll, int fd) {
    return attach_socket(init_handle(loop, poll, UV_POLL), fd);
}

int uv_poll_start(uv_poll_t* poll, int, uv_poll_cb callback) {
    handle_of(poll).callback = [=] { callback(poll, 0, UV_READABLE); };
    return 0;
}

int uv_poll_stop(uv_poll_t* poll) {
    handle_of(poll).callback = nullptr;
    return 0;
}

// ---- streams ----------------------------------------------------------------------------------------------

int uv_tcp_init(uv_loop_t* loop, uv_tcp_t* tcp) {
    init_handle(loop, tcp, UV_TCP);
    return 0;
}

int uv_tcp_open(uv_tcp_t* tcp, uv_os_sock_t fd) {
    return attach_socket(handle_of(tcp), fd);
}

int uv_tcp_connect(uv_connect_t* request, uv_tcp_t* tcp, const sockaddr* to, uv_connect_cb on_connect) {
    Handle& handle = handle_of(tcp);
    handle.connecting = request;
    handle.on_connect = on_connect;
    uv::SocketAddress address;
    std::memcpy(&address.storage, to, sizeof(sockaddr_in));
    Network::current()->connect(*handle.socket, address);
    return 0;
}

int uv_tcp_close_reset(uv_tcp_t* tcp, uv_close_cb on_close) {
    close_handle(handle_of(tcp), on_close, /*reset=*/true);
    return 0;
}

int uv_tcp_nodelay(uv_tcp_t*, int) {
    return 0;
}

int uv_tcp_keepalive(uv_tcp_t*, int, unsigned) {
    return 0;
}

int uv_tcp_getpeername(const uv_tcp_t* tcp, sockaddr* out, int*) {
    const Socket* const socket = handle_of(tcp).socket;
    if (socket == nullptr) return UV_EBADF;
    std::memcpy(out, socket->remote.raw(), socket->remote.size());
    return 0;
}

int uv_tcp_getsockname(const uv_tcp_t*, sockaddr* out, int*) {
    const uv::SocketAddress local = *uv::SocketAddress::parse("192.0.2.2", 8080);
    std::memcpy(out, local.raw(), local.size());
    return 0;
}

int uv_fileno(const uv_handle_t* raw, uv_os_fd_t* fd) {
    const Handle* const handle = find_handle(raw);
    if (handle == nullptr || handle->socket == nullptr) return UV_EBADF;
    *fd = handle->socket->fd();
    return 0;
}

int uv_read_start(uv_stream_t* stream, uv_alloc_cb allocate, uv_read_cb on_read) {
    handle_of(stream).allocate = allocate;
    handle_of(stream).on_read = on_read;
    return 0;
}

int uv_read_stop(uv_stream_t* stream) {
    handle_of(stream).on_read = nullptr;
    return 0;
}

int uv_try_write(uv_stream_t* stream, const uv_buf_t pieces[], unsigned count) {
    const Handle& handle = handle_of(stream);
    if (handle.connecting != nullptr || !handle.writes.empty()) return UV_EAGAIN;
    std::string bytes;
    for (unsigned i = 0; i < count; ++i)
        bytes.append(pieces[i].base, pieces[i].len);
    return static_cast<int>(handle.socket->write(bytes));
}

int uv_write(uv_write_t* request, uv_stream_t* stream, const uv_buf_t pieces[], unsigned count,
             uv_write_cb done) {
    require(count == 1, "a queued write has one piece");
    handle_of(stream).writes.push_back({request, done, {pieces[0].base, pieces[0].len}});
    return 0;
}

std::size_t uv_stream_get_write_queue_size(const uv_stream_t* stream) {
    std::size_t size = 0;
    if (const Handle* const handle = find_handle(stream)) {
        for (const Handle::Write& write : handle->writes)
            size += write.rest.size();
    }
    return size;
}

// ---- system calls -----------------------------------------------------------------------------------------

int __real_clock_gettime(clockid_t clock, timespec* out);
int __wrap_clock_gettime(clockid_t clock, timespec* out) {
    if (World::current() == nullptr) return __real_clock_gettime(clock, out);
    constexpr Duration kWallOffset = 1'800'000'000s;
    const Duration now =
        World::current()->now().time_since_epoch() + (clock == CLOCK_REALTIME ? kWallOffset : 0s);
    *out = {now / 1s, (now % 1s).count()};
    return 0;
}

ssize_t __real_getrandom(void* out, std::size_t size, unsigned flags);
ssize_t __wrap_getrandom(void* out, std::size_t size, unsigned flags) {
    if (World::current() == nullptr) return __real_getrandom(out, size, flags);
    std::generate_n(static_cast<char*>(out), size,
                    [] { return static_cast<char>(World::current()->dice().next()); });
    return static_cast<ssize_t>(size);
}

int __wrap_socket(int, int, int) {
    return Network::current()->open().fd();
}

// Without this descriptor, fine timers fire as ordinary ones.
int __wrap_timerfd_create(int, int) {
    return fail_with(-ENOSYS);
}

int __wrap_accept4(int fd, sockaddr*, socklen_t*, int) {
    std::deque<int>& backlog = find_socket(fd)->backlog;
    if (backlog.empty()) return fail_with(-EAGAIN);
    const int accepted = backlog.front();
    backlog.pop_front();
    return accepted;
}

int __real_close(int fd);
int __wrap_close(int fd) {
    Socket* const socket = find_socket(fd);
    if (socket == nullptr) return __real_close(fd);
    socket->close(false);
    return 0;
}

int __wrap_shutdown(int fd, int how) {
    Socket* const socket = find_socket(fd);
    if (socket == nullptr) return fail_with(-EBADF);
    if (how != SHUT_RD) socket->shutdown_write();
    return 0;
}

ssize_t __wrap_recv(int fd, void* out, std::size_t size, int flags) {
    Socket* const socket = find_socket(fd);
    const long result =
        socket != nullptr ? socket->read(static_cast<char*>(out), size, (flags & MSG_PEEK) != 0) : -EBADF;
    return result < 0 ? fail_with(result) : result;
}

int __wrap_getsockopt(int fd, int level, int name, void* out, socklen_t*) {
    Socket* const socket = find_socket(fd);
    if (socket == nullptr || level != SOL_SOCKET || name != SO_ERROR) return fail_with(-ENOPROTOOPT);
    *static_cast<int*>(out) = socket->take_error();
    return 0;
}

// The sidecar asks only for FIONREAD and SIOCOUTQ.
int __real_ioctl(int fd, unsigned long request, void* out);
int __wrap_ioctl(int fd, unsigned long request, void* out) {
    const Socket* const socket = find_socket(fd);
    if (socket == nullptr) return __real_ioctl(fd, request, out);
    *static_cast<int*>(out) =
        static_cast<int>(request == FIONREAD ? socket->unread() : socket->unacknowledged());
    return 0;
}

// The sidecar polls one socket at a time, and only to detect that its peer has closed.
int __real_poll(pollfd* fds, nfds_t count, int millis);
int __wrap_poll(pollfd* fds, nfds_t count, int millis) {
    const Socket* const socket = count == 1 ? find_socket(fds->fd) : nullptr;
    if (socket == nullptr) return __real_poll(fds, count, millis);
    fds->revents = static_cast<short>((socket->broken() ? POLLHUP : 0) |
                                      (socket->hung_up() ? fds->events & POLLRDHUP : 0));
    return fds->revents != 0;
}

}  // extern "C"

}  // namespace outrider::sim_proxy
