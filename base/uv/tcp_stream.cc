#include "base/uv/tcp_stream.h"

#include <algorithm>
#include <array>
#include <cstdlib>
#include <cstring>
#include <optional>
#include <utility>

#include <arpa/inet.h>
#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/check.h"
#include "base/uv/acceptor.h"
#include "base/uv/secure_stream.h"

namespace outrider::uv {

namespace {
constexpr std::string_view kUnix = "unix:";
}

Result<SocketAddress> SocketAddress::parse(const std::string& ip, std::uint16_t port) {
    SocketAddress out;
    if (ip.starts_with(kUnix)) {
        auto* un = reinterpret_cast<sockaddr_un*>(&out.storage);
        const std::string path = ip.substr(kUnix.size());
        if (path.empty() || path.size() >= sizeof un->sun_path)
            return Error{"'" + path + "' is too long for a socket's path"};
        un->sun_family = AF_UNIX;
        std::copy(path.begin(), path.end(), un->sun_path);
        return out;
    }
    auto* v4 = reinterpret_cast<sockaddr_in*>(&out.storage);
    auto* v6 = reinterpret_cast<sockaddr_in6*>(&out.storage);
    if (::inet_pton(AF_INET, ip.c_str(), &v4->sin_addr) == 1) {
        v4->sin_family = AF_INET;
        v4->sin_port = htons(port);
        return out;
    }
    if (::inet_pton(AF_INET6, ip.c_str(), &v6->sin6_addr) == 1) {
        v6->sin6_family = AF_INET6;
        v6->sin6_port = htons(port);
        return out;
    }
    return Error{"'" + ip + "' is not an IP address"};
}

Result<SocketAddress> SocketAddress::to_connect(const std::string& host, std::uint16_t port) {
    Result<SocketAddress> address = to_listen(host, port);
    if (address) address->is_localhost = host == "localhost";
    return address;
}

std::string SocketAddress::path() const {
    const char* const path = reinterpret_cast<const sockaddr_un*>(&storage)->sun_path;
    return is_unix() ? std::string(path, ::strnlen(path, sizeof sockaddr_un{}.sun_path)) : std::string();
}

std::string SocketAddress::ip() const {
    if (is_unix()) return std::string(kUnix);
    char text[INET6_ADDRSTRLEN] = "";
    if (storage.ss_family == AF_INET) {
        ::inet_ntop(AF_INET, &reinterpret_cast<const sockaddr_in*>(&storage)->sin_addr, text, sizeof text);
    } else if (storage.ss_family == AF_INET6) {
        const auto& address = reinterpret_cast<const sockaddr_in6*>(&storage)->sin6_addr;
        if (IN6_IS_ADDR_V4MAPPED(&address)) {
            ::inet_ntop(AF_INET, &address.s6_addr[12], text, sizeof text);
        } else {
            ::inet_ntop(AF_INET6, &address, text, sizeof text);
        }
    }
    return text;
}

std::uint16_t SocketAddress::port() const {
    if (is_unix()) return 0;
    if (storage.ss_family == AF_INET) {
        return ntohs(reinterpret_cast<const sockaddr_in*>(&storage)->sin_port);
    }
    return ntohs(reinterpret_cast<const sockaddr_in6*>(&storage)->sin6_port);
}

std::string SocketAddress::text() const {
    if (is_unix()) return std::string(kUnix) + path();
    const std::string host = ip();
    const bool v6 = host.find(':') != std::string::npos;
    return (v6 ? "[" + host + "]:" : host + ":") + std::to_string(port());
}

socklen_t SocketAddress::size() const {
    if (is_unix()) return sizeof(sockaddr_un);
    return storage.ss_family == AF_INET ? sizeof(sockaddr_in) : sizeof(sockaddr_in6);
}

// The rest of a write that the kernel did not take, in one block with libuv's request.
struct TcpStream::QueuedWrite {
    uv_write_t request;
    TcpStream* stream;
    std::size_t size;
    char data[1];
};

// libuv discards the writes of a socket that fails to connect, so the output waits here for either address.
struct TcpStream::Fallback {
    std::optional<SocketAddress> address;  // empty once it is dialled
    std::string output;
};

TcpStream::TcpStream(Loop& loop) : loop_(loop) {}
TcpStream::~TcpStream() = default;

void TcpStream::init_handle() {
    require(uv_tcp_init(loop_.raw(), &tcp_) == 0, "a TCP handle can be made");
    tcp_.data = this;
    open_ = true;
}

Result<void> TcpStream::adopt(int fd) {
    init_handle();
    if (const int error = uv_tcp_open(&tcp_, fd); error != 0) {
        ::close(fd);
        return os_error("cannot use an accepted socket", error);
    }
    // Small responses must not wait for the peer's delayed acknowledgement.
    uv_tcp_nodelay(&tcp_, 1);
    return {};
}

// A handle of libuv cannot move, and closes its descriptor. So this stream gets a second one.
Result<void> TcpStream::take_over(TcpStream& from) {
    loop_.flush();
    if (from.blocked()) return Error{"cannot take over a connection whose peer does not read"};
    const Result<int> copy = share_socket(from.fd());
    if (!copy) return copy.error();
    if (auto adopted = adopt(*copy); !adopted) return adopted;
    bytes_written_ = from.bytes_written_;
    tls_ = std::move(from.tls_);
    if (tls_) tls_->move_to(*this);
    from.close();
    return {};
}

int TcpStream::connect(const SocketAddress& to) {
    dialled_ = true;
    if (to.is_localhost) {
        fallback_ = std::make_unique<Fallback>();
        fallback_->address = *SocketAddress::parse("::1", to.port());
    }
    return dial(to);
}

int TcpStream::dial(const SocketAddress& to) {
    init_handle();
    const int fd = ::socket(to.raw()->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -errno;
    if (is_reserved_fd(fd)) {
        ::close(fd);
        return UV_EMFILE;
    }
    // For a Unix socket, connect() succeeds or fails at once.
    const int refused = to.is_unix() && ::connect(fd, to.raw(), to.size()) != 0 ? -errno : 0;
    if (const int error = refused != 0 ? refused : uv_tcp_open(&tcp_, fd); error != 0) {
        ::close(fd);
        return error;
    }
    if (to.is_unix()) return notify_connected();
    auto* request = new uv_connect_t;
    request->data = this;
    const int error = uv_tcp_connect(request, &tcp_, to.raw(), [](uv_connect_t* done, int status) {
        auto* stream = static_cast<TcpStream*>(done->data);
        delete done;
        if (stream->closing_) return;
        const Loop::Event event(stream->loop_);
        stream->on_dialled(status);
    });
    if (error != 0) delete request;
    return error;
}

void TcpStream::on_dialled(int status) {
    if (status == UV_ECONNREFUSED && fallback_ && fallback_->address) return dial_fallback();
    if (status < 0) return on_error(status);
    uv_tcp_nodelay(&tcp_, 1);
    if (const std::unique_ptr<Fallback> done = std::move(fallback_); done && !done->output.empty()) {
        queued_ -= done->output.size();
        uv_buf_t piece = uv_buf_init(done->output.data(), static_cast<unsigned>(done->output.size()));
        send_to_socket({&piece, 1}, piece.len);
        loop_.notify_later(*this);
    }
    socket_connected();
}

// A handle of libuv keeps its socket, so the second socket needs a new handle.
void TcpStream::dial_fallback() {
    uv_close(reinterpret_cast<uv_handle_t*>(&tcp_), [](uv_handle_t* handle) {
        auto* stream = static_cast<TcpStream*>(handle->data);
        const Loop::Event event(stream->loop_);
        if (stream->closing_) return stream->on_closed();  // close() came meanwhile
        const SocketAddress to = *std::exchange(stream->fallback_->address, std::nullopt);
        // On a machine without IPv6, the refusal of 127.0.0.1 stands.
        if (stream->dial(to) != 0) stream->on_error(UV_ECONNREFUSED);
    });
}

// Defers on_connected() to the loop's next turn, as for TCP, by using the callback of an empty write.
int TcpStream::notify_connected() {
    auto* request = new uv_write_t;
    request->data = this;
    const uv_buf_t nothing = uv_buf_init(nullptr, 0);
    const int error = uv_write(request, reinterpret_cast<uv_stream_t*>(&tcp_), &nothing, 1,
                               [](uv_write_t* done, int status) {
                                   auto* stream = static_cast<TcpStream*>(done->data);
                                   delete done;
                                   if (stream->closing_) return;
                                   const Loop::Event event(stream->loop_);
                                   if (status < 0) {
                                       stream->on_error(status);
                                   } else {
                                       stream->socket_connected();
                                   }
                               });
    if (error != 0) delete request;
    return error;
}

void TcpStream::socket_connected() {
    if (tls_) return tls_->on_connected();
    on_connected();
}

void TcpStream::start_reading() {
    if (reading_ || closing_ || !open_) return;
    reading_ = true;
    if (!tls_ || !tls_->handshaking()) poll_input(true);
}

void TcpStream::poll_input(bool on) {
    if (!on) {
        uv_read_stop(reinterpret_cast<uv_stream_t*>(&tcp_));
        return;
    }
    uv_read_start(
        reinterpret_cast<uv_stream_t*>(&tcp_),
        [](uv_handle_t* handle, std::size_t, uv_buf_t* buffer) {
            auto* stream = static_cast<TcpStream*>(handle->data);
            const auto scratch = stream->loop_.read_buffer();
            buffer->base = scratch.data();
            buffer->len = stream->large_ ? stream->large_read_limit() : kRead;
            if (stream->tls_ && stream->tls_->holds_output()) buffer->len = Secure::kHandshakeRead;
        },
        &TcpStream::read_done);
}

void TcpStream::stop_reading() {
    if (!reading_) return;
    reading_ = false;
    if (!tls_ || !tls_->handshaking()) poll_input(false);
}

void TcpStream::read_done(uv_stream_t* handle, ssize_t size, const uv_buf_t* buffer) {
    auto* stream = static_cast<TcpStream*>(handle->data);
    if (size == 0 || stream->closing_) return;
    const Loop::Event event(stream->loop_);
    if (size > 0) {
        // After an early response the owner closes or reuses the stream, unless blocked() is true.
        if (stream->deferred_ != 0) stream->loop_.send_outbox();
        // The tail of a large body is a smaller read, so `large_` stays set down to a quarter of kRead.
        stream->large_ = static_cast<std::size_t>(size) >= (stream->large_ ? kRead / 4 : kRead);
        const std::string_view data(buffer->base, static_cast<std::size_t>(size));
        if (stream->tls_) {
            stream->tls_->on_bytes(data);
        } else {
            stream->on_read(data);
        }
        return;
    }
    if (size == UV_EOF) {
        // libuv also reports EOF for a hang-up after a partial read, and a reset is a hang-up. An until-close
        // body would then look complete, so SO_ERROR is checked.
        int error = 0;
        socklen_t error_size = sizeof error;
        ::getsockopt(stream->fd(), SOL_SOCKET, SO_ERROR, &error, &error_size);
        stream->notify_end(-error);
    } else {
        stream->notify_end(static_cast<int>(size));
    }
}

void TcpStream::notify_end(int error) {
    reading_ = false;
    if (tls_) error = tls_->on_end(error);
    if (error == 0) return on_eof();
    on_error(error);
}

void TcpStream::claim_batch() {
    if (loop_.batch_.owner == this) return;
    loop_.flush_batch();
    loop_.batch_.owner = this;
}

void TcpStream::push_piece(const char* data, std::size_t size) {
    auto& batch = loop_.batch_;
    batch.bytes += size;
    if (batch.piece_count != 0) {
        uv_buf_t& last = batch.pieces[batch.piece_count - 1];
        if (last.base + last.len == data) {
            last.len += size;
            return;
        }
    }
    batch.pieces[batch.piece_count++] = uv_buf_init(const_cast<char*>(data), static_cast<unsigned>(size));
}

void TcpStream::write_stable(std::string_view data) {
    if (data.empty() || closing_ || !open_) return;
    // A small piece is cheaper copied than carried as an iovec of its own.
    if (data.size() <= 256) {
        write_copy(data);
        return;
    }
    claim_batch();
    if (loop_.batch_.piece_count == Loop::kBatchPieces) {
        loop_.flush_batch();
        loop_.batch_.owner = this;
    }
    push_piece(data.data(), data.size());
}

void TcpStream::write_copy(std::string_view data) {
    if (data.empty() || closing_ || !open_) return;
    std::memcpy(reserve(data.size()), data.data(), data.size());
    commit(data.size());
}

char* TcpStream::reserve(std::size_t size) {
    claim_batch();
    auto& batch = loop_.batch_;
    if (batch.text_used + size > Loop::kBatchText || batch.piece_count == Loop::kBatchPieces) {
        loop_.flush_batch();
        batch.owner = this;
    }
    if (size > Loop::kBatchText) {
        batch.large.push_back(std::make_unique_for_overwrite<char[]>(size));
        return batch.large.back().get();
    }
    return batch.text.get() + batch.text_used;
}

void TcpStream::commit(std::size_t size) {
    auto& batch = loop_.batch_;
    require(batch.owner == this, "commit() follows the stream's own reserve()");
    if (size == 0) return;
    if (!batch.large.empty()) {
        push_piece(batch.large.back().get(), size);
        loop_.flush_batch();
        return;
    }
    push_piece(batch.text.get() + batch.text_used, size);
    batch.text_used += size;
}

void TcpStream::send_before(Instant deadline) {
    deadline_ = deadline_turn_ == loop_.turn() ? std::min(deadline_, deadline) : deadline;
    deadline_turn_ = loop_.turn();
}

void TcpStream::send_batch(std::span<uv_buf_t> pieces, std::size_t bytes) {
    if (closing_ || bytes == 0 || write_error_ != 0) return;
    if (tls_) return tls_->send(pieces);
    send_to_socket(pieces, bytes);
}

void TcpStream::send_to_socket(std::span<uv_buf_t> pieces, std::size_t bytes) {
    if (fallback_) [[unlikely]] {
        for (const uv_buf_t& piece : pieces)
            fallback_->output.append(piece.base, piece.len);
        queued_ += bytes;
        return loop_.notify_later(*this);
    }
    const bool urgent = deadline_turn_ == loop_.turn();
    // A second write in one turn is not deferred, so a stream that produces a lot learns of back-pressure.
    if (defers_ && !urgent && bytes <= kDeferredMax && deferred_ == 0 && queued_ == 0)
        return defer(pieces, bytes);
    loop_.send_outbox();
    if (write_error_ != 0) return;
    if (urgent && deadline_ != Instant::max() && read_boot_clock() >= deadline_) {
        write_error_ = UV_ETIMEDOUT;
        return loop_.notify_later(*this);
    }
    bytes_written_ += bytes;
    send_now(pieces, bytes);
}

void TcpStream::defer(std::span<uv_buf_t> pieces, std::size_t bytes) {
    Loop::Outbox& outbox = loop_.outbox_;
    if (outbox.streams.size() == Loop::kOutboxWrites || outbox.used + bytes > Loop::kOutboxBytes)
        loop_.send_outbox();
    for (const uv_buf_t& piece : pieces) {
        std::memcpy(outbox.bytes.get() + outbox.used, piece.base, piece.len);
        outbox.used += piece.len;
    }
    outbox.streams.push_back(this);
    deferred_ = static_cast<std::uint16_t>(bytes);
    bytes_written_ += bytes;
}

void TcpStream::stop_deferring() {
    defers_ = false;
    if (deferred_ != 0) loop_.send_outbox();
}

void TcpStream::send_now(std::span<uv_buf_t> pieces, std::size_t bytes) {
    std::size_t sent = 0;
    if (queued_ == 0) {
        const int result = uv_try_write(reinterpret_cast<uv_stream_t*>(&tcp_), pieces.data(),
                                        static_cast<unsigned>(pieces.size()));
        if (result < 0 && result != UV_EAGAIN) {
            write_error_ = result;
            loop_.notify_later(*this);
            return;
        }
        if (result > 0) sent = static_cast<std::size_t>(result);
    }
    if (sent < bytes) keep(pieces, sent, bytes);
}

void TcpStream::keep(std::span<uv_buf_t> pieces, std::size_t skip, std::size_t bytes) {
    const std::size_t rest = bytes - skip;
    auto* kept = static_cast<QueuedWrite*>(std::malloc(offsetof(QueuedWrite, data) + rest));
    require(kept != nullptr, "memory for a kept write");
    kept->stream = this;
    kept->size = rest;
    char* out = kept->data;
    for (const uv_buf_t& piece : pieces) {
        if (skip >= piece.len) {
            skip -= piece.len;
            continue;
        }
        std::memcpy(out, piece.base + skip, piece.len - skip);
        out += piece.len - skip;
        skip = 0;
    }
    uv_buf_t buffer = uv_buf_init(kept->data, static_cast<unsigned>(rest));
    const int error = uv_write(&kept->request, reinterpret_cast<uv_stream_t*>(&tcp_), &buffer, 1,
                               [](uv_write_t* request, int status) {
                                   auto* done = reinterpret_cast<QueuedWrite*>(request);
                                   TcpStream* stream = done->stream;
                                   stream->set_queued(stream->queued_ - done->size);
                                   std::free(done);
                                   if (stream->closing_) return;
                                   const Loop::Event event(stream->loop_);
                                   if (status < 0) {
                                       stream->write_error_ = status;
                                       stream->loop_.notify_later(*stream);
                                   } else if (stream->queued_ == 0) {
                                       stream->drained_pending_ = true;
                                       stream->loop_.notify_later(*stream);
                                   }
                               });
    if (error != 0) {
        std::free(kept);
        write_error_ = error;
    } else {
        set_queued(queued_ + rest);
    }
    loop_.notify_later(*this);
}

// A client that stops reading may be left with a whole HTTP/2 window, even after the upstream's stream has
// closed. So a queue that is longer than back-pressure alone allows counts in the budget.
void TcpStream::set_queued(std::size_t bytes) {
    const auto excess = [](std::size_t all) {
        return static_cast<std::int64_t>(all - std::min(all, 2 * kLargeRead));
    };
    if (!dialled_) loop_.budget().add_bytes(excess(bytes) - excess(queued_));
    queued_ = bytes;
}

void TcpStream::deliver_notices() {
    if (closing_) return;
    if (write_error_ != 0) {
        if (!write_error_notified_) {
            write_error_notified_ = true;
            on_write_error(write_error_);
        }
        return;
    }
    if (queued_ != 0 && !blocked_notified_) {
        blocked_notified_ = true;
        drained_pending_ = false;
        on_blocked();
    } else if (queued_ == 0 && (blocked_notified_ || drained_pending_)) {
        blocked_notified_ = drained_pending_ = false;
        if (shutdown_wanted_) finish_shutdown();
        on_drained();
    }
}

void TcpStream::keep_alive() {
    peer_watch_.reset();
    if (open_ && !closing_) uv_tcp_keepalive(&tcp_, 1, 60);
}

void TcpStream::shutdown_write() {
    if (closing_ || shutdown_wanted_ || !open_) return;
    stop_deferring();
    if (loop_.batch_.owner == this) loop_.flush_batch();
    shutdown_wanted_ = true;
    if (tls_) tls_->send_close_notify();
    if (queued_ == 0 && write_error_ == 0) finish_shutdown();
}

void TcpStream::finish_shutdown() {
    if (!tls_ || !tls_->holds_output()) ::shutdown(fd(), SHUT_WR);
}

void TcpStream::close(bool reset) {
    if (closing_) return;
    stop_deferring();
    if (!reset && loop_.batch_.owner == this) loop_.flush_batch();
    if (tls_) tls_->on_close(reset);
    loop_.forget(*this);
    closing_ = true;
    reading_ = false;
    if (!open_) {
        init_handle();  // on_closed() needs a handle
    }
    const auto closed = [](uv_handle_t* handle) {
        auto* stream = static_cast<TcpStream*>(handle->data);
        const Loop::Event event(stream->loop_);
        stream->on_closed();
    };
    if (reset && uv_tcp_close_reset(&tcp_, closed) == 0) return;
    if (uv_is_closing(reinterpret_cast<uv_handle_t*>(&tcp_)) == 0) {
        uv_close(reinterpret_cast<uv_handle_t*>(&tcp_), closed);
    }
}

std::size_t TcpStream::read_limit_for_sink() const {
    if (blocked()) return kRead;
    std::array<std::uint32_t, SK_MEMINFO_VARS> memory{};
    socklen_t size = sizeof memory;
    if (::getsockopt(fd(), SOL_SOCKET, SO_MEMINFO, memory.data(), &size) != 0) return kRead;
    const std::uint32_t room =
        memory[SK_MEMINFO_SNDBUF] - std::min(memory[SK_MEMINFO_SNDBUF], memory[SK_MEMINFO_WMEM_QUEUED]);
    // The kernel's own bookkeeping takes a part of its room.
    return room >= kRead + kRead / 2 ? kLargeRead : kRead;
}

bool TcpStream::end_arrived() {
    send_before(Instant::max());
    char byte = 0;
    const ssize_t got = ::recv(fd(), &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    return got >= 0 || (errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR);
}

std::size_t TcpStream::unread() const {
    if (secured()) return tls_->undelivered();  // ignores unread session tickets
    int waiting = 0;
    return ::ioctl(fd(), FIONREAD, &waiting) == 0 ? static_cast<std::size_t>(waiting) : 0;
}

bool TcpStream::peer_gone(bool fin_counts) const {
    // POLLERR and POLLHUP come unasked.
    pollfd poll{fd(), static_cast<short>(fin_counts ? POLLRDHUP : 0), 0};
    return ::poll(&poll, 1, 0) > 0;
}

std::size_t TcpStream::unsent() const {
    int in_kernel = 0;
    if (::ioctl(fd(), SIOCOUTQ, &in_kernel) != 0) in_kernel = 0;
    return deferred_ + kept() + static_cast<std::size_t>(in_kernel);
}

int TcpStream::fd() const {
    uv_os_fd_t fd = -1;
    uv_fileno(reinterpret_cast<const uv_handle_t*>(&tcp_), &fd);
    return fd;
}

SocketAddress TcpStream::peer() const {
    SocketAddress out;
    int size = sizeof out.storage;
    uv_tcp_getpeername(&tcp_, reinterpret_cast<sockaddr*>(&out.storage), &size);
    return out;
}

SocketAddress TcpStream::local() const {
    SocketAddress out;
    int size = sizeof out.storage;
    uv_tcp_getsockname(&tcp_, reinterpret_cast<sockaddr*>(&out.storage), &size);
    return out;
}

}  // namespace outrider::uv
