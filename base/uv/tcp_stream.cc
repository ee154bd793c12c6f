#include "base/uv/tcp_stream.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <optional>
#include <utility>

#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "base/check.h"
#include "base/uv/acceptor.h"
#include "base/uv/localhost.h"
#include "base/uv/secure_stream.h"

namespace outrider::uv {
namespace {

// Measuring the socket's kernel memory costs a system call, so up to this much output may be written without
// a new measurement.
constexpr std::uint64_t kUnmeasuredOutputMax = 8 * 1024;

// The kernel's buffers are measured again soon while they change, and rarely while they do not.
constexpr Duration kMeasureSoon = std::chrono::milliseconds(50);
constexpr Duration kMeasureRarely = std::chrono::seconds(1);

// Returns zeros if the kernel does not report the values.
std::array<std::uint32_t, SK_MEMINFO_VARS> socket_memory(int fd) {
    std::array<std::uint32_t, SK_MEMINFO_VARS> memory{};
    socklen_t size = sizeof memory;
    ::getsockopt(fd, SOL_SOCKET, SO_MEMINFO, memory.data(), &size);
    return memory;
}

}  // namespace

// Holds the part of a write that the kernel did not take.
struct TcpStream::QueuedWrite {
    uv_write_t request{};
    TcpStream* stream;
    std::string bytes;
    Charge spare_capacity{};  // TcpStream::queued_ counts the rest
};

// A connection to "localhost" tries several addresses (localhost.h). This struct holds the remaining ones. It
// also holds the output until one of the addresses connects, because libuv discards the writes of a socket
// that fails to connect.
struct TcpStream::Fallback {
    std::vector<SocketAddress> addresses;
    std::string output;

    SocketAddress take() {
        const SocketAddress next = addresses.front();
        addresses.erase(addresses.begin());
        return next;
    }
};

TcpStream::TcpStream(Loop& loop) : loop_(loop) {}
TcpStream::~TcpStream() = default;

void TcpStream::init_handle() {
    require(uv_tcp_init(loop_.raw(), &tcp_) == 0, "a TCP handle can be made");
    tcp_.data = this;
    has_handle_ = true;
}

Result<void> TcpStream::adopt(int fd) {
    init_handle();
    if (const int error = uv_tcp_open(&tcp_, fd); error != 0) {
        ::close(fd);
        return os_error("cannot use an accepted socket", error);
    }
    // Small responses must not wait for the peer's delayed acknowledgment.
    uv_tcp_nodelay(&tcp_, 1);
    return {};
}

// A libuv handle cannot move, and always closes its descriptor. So this stream gets a duplicate descriptor.
Result<void> TcpStream::take_over(TcpStream& from) {
    loop_.flush();
    if (from.blocked()) return Error{"cannot take over a connection whose peer does not read"};
    const Result<int> copy = share_socket(from.fd());
    if (!copy) return copy.error();
    if (auto adopted = adopt(*copy); !adopted) return adopted;

    take_over_window(from);
    bytes_written_ = from.bytes_written_;
    tls_ = std::move(from.tls_);
    if (tls_) tls_->move_to(*this);
    from.close();
    return {};
}

int TcpStream::connect(const SocketAddress& to) {
    is_client_ = true;
    if (!to.is_localhost) return dial(to);
    fallback_ = std::make_unique<Fallback>();
    fallback_->addresses = addresses_to_try(to);
    return dial(fallback_->take());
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
    if (const int error = fallback_ ? bind_source_for(fd, to) : 0; error != 0) return error;
    ::setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kUnsentMax, sizeof kUnsentMax);
    if (small_receive_buffer_) begin_small_receive_buffer();

    auto* request = new uv_connect_t;
    request->data = this;
    const int error = uv_tcp_connect(request, &tcp_, to.raw(), [](uv_connect_t* done, int status) {
        auto* stream = static_cast<TcpStream*>(done->data);
        delete done;
        if (stream->closing_) return;
        Loop& loop = stream->loop_;
        {
            const Loop::Event event(loop);
            stream->on_dialled(status);
        }
        loop.after_socket_event(/*may_run_tasks=*/true);
    });
    if (error != 0) delete request;
    return error;
}

void TcpStream::on_dialled(int status) {
    if (status == UV_ECONNREFUSED && fallback_ && !fallback_->addresses.empty()) {
        dial_fallback();
        return;
    }
    if (status < 0) {
        on_error(status);
        return;
    }
    uv_tcp_nodelay(&tcp_, 1);
    if (small_receive_buffer_) {
        fix_small_receive_buffer();
    } else {
        fix_receive_buffer_if_near();
    }

    // Clear fallback_ first, because send_to_socket() would otherwise buffer the output again.
    const std::unique_ptr<Fallback> done = std::move(fallback_);
    if (done && !done->output.empty()) {
        queued_ -= done->output.size();
        uv_buf_t piece = uv_buf_init(done->output.data(), static_cast<unsigned>(done->output.size()));
        send_to_socket({&piece, 1}, piece.len);
        loop_.notify_later(*this);
    }
    socket_connected();
}

// A libuv handle cannot change its socket, so the next socket needs a new handle.
void TcpStream::dial_fallback() {
    uv_close(reinterpret_cast<uv_handle_t*>(&tcp_), [](uv_handle_t* handle) {
        auto* stream = static_cast<TcpStream*>(handle->data);
        const Loop::Event event(stream->loop_);
        // If the owner has called close() meanwhile, this callback completes that call.
        if (stream->closing_) {
            stream->on_closed();
            return;
        }
        // On a machine without IPv6, report the original refusal from 127.0.0.1.
        if (stream->dial(stream->fallback_->take()) != 0) stream->on_error(UV_ECONNREFUSED);
    });
}

// Calls on_connected() for a Unix socket in the loop's next turn, as happens for a TCP socket. The callback
// of an empty write provides that delay.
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
    if (tls_) {
        tls_->on_connected();
        return;
    }
    on_connected();
}

void TcpStream::start_reading() {
    if (reading_ || closing_ || !has_handle_) return;
    reading_ = true;
    paused_ = false;
    kernel_input_ = 0;
    count_memory();
    if (!tls_ || !tls_->handshaking()) poll_input(true);
}

void TcpStream::poll_input(bool on) {
    if (!on) {
        uv_read_stop(reinterpret_cast<uv_stream_t*>(&tcp_));
        reader_.leave_list();
        unread_.clear();
        return;
    }
    loop_.readers_.push_back(reader_);
    uv_read_start(
        reinterpret_cast<uv_stream_t*>(&tcp_),
        [](uv_handle_t* handle, std::size_t, uv_buf_t* buffer) {
            auto* stream = static_cast<TcpStream*>(handle->data);
            const auto scratch = stream->loop_.read_buffer();
            buffer->base = scratch.data();

            // An empty buffer makes libuv report UV_ENOBUFS, and leave the socket until the next poll.
            buffer->len = 0;
            if (!stream->may_read()) return;
            buffer->len = kRead;
            if (stream->last_read_ != ReadSize::kSmall) [[unlikely]] {
                if (stream->plan_splice()) {
                    buffer->len = 0;
                } else if (stream->last_read_ == ReadSize::kLarge) {
                    buffer->len = stream->large_read_limit();
                }
            }
            if (stream->tls_ && stream->tls_->holds_output()) buffer->len = Secure::kHandshakeRead;
        },
        [](uv_stream_t* handle, ssize_t size, const uv_buf_t* buffer) {
            // Ignore only the UV_ENOBUFS that the empty buffer above has caused. libuv also passes an empty
            // buffer for a hang-up, which must reach the owner.
            if (size == UV_ENOBUFS && buffer->len == 0) {
                auto* stream = static_cast<TcpStream*>(handle->data);
                if (stream->loop_.next_splice_.sink != nullptr) stream->splice_input();
                return;
            }

            // After a read that fills the buffer, libuv reads the same socket again.
            const bool is_drained = size < static_cast<ssize_t>(buffer->len);
            static_cast<TcpStream*>(handle->data)->release_unread_input(is_drained ? SIZE_MAX : buffer->len);
            read_done(handle, size, buffer);
            static_cast<Loop*>(handle->loop->data)->after_socket_event(/*may_run_tasks=*/is_drained);
        });
}

// Returns false if a connection from a client has used up its share of the turn. libuv would otherwise read a
// busy socket up to 32 times in a row. Connections on which we are the client (`is_client_`), such as those
// to upstreams, are exempt, because limiting the requests already limits the responses.
bool TcpStream::may_read() {
    const bool is_first_read = std::exchange(read_turn_, loop_.turn()) != loop_.turn();
    if (is_first_read || is_client_ || has_time_left()) return true;

    // Measure the input that stays in the socket. It can pile up over many short turns, and the loop itself
    // measures only during long turns.
    if (loop_.evict_) measure_unread_input();
    return false;
}

bool TcpStream::has_time_left() {
    return loop_.fair_share_.allows_step(share_, loop_.turn(), read_clock());
}

void TcpStream::release_unread_input(std::size_t bytes) {
    if (unread_.bytes() != 0) unread_.set(loop_.budget(), unread_.bytes() - std::min(unread_.bytes(), bytes));
}

void TcpStream::stop_reading() {
    if (!reading_) return;
    reading_ = false;
    paused_ = true;
    measure_kernel_memory();
    loop_.schedule(measure_timer_, kMeasureSoon);
    if (!tls_ || !tls_->handshaking()) poll_input(false);
}

void TcpStream::read_done(uv_stream_t* handle, ssize_t size, const uv_buf_t* buffer) {
    auto* stream = static_cast<TcpStream*>(handle->data);
    if (size == 0 || stream->closing_) return;
    const Loop::Event event(stream->loop_);
    if (size > 0) {
        // Send this stream's deferred output first, so that blocked() is accurate. After an early response,
        // the owner relies on blocked() to tell whether it may close or reuse the stream.
        if (stream->deferred_bytes_ != 0) stream->loop_.send_outbox();
        const std::string_view data(buffer->base, static_cast<std::size_t>(size));
        // Only a small read ends kLarge, because the last read of a large body is usually smaller than kRead.
        if (data.size() < (stream->small_receive_buffer_ ? kMediumReadMin / 2 : kMediumReadMin)) {
            stream->last_read_ = ReadSize::kSmall;
        } else if (stream->last_read_ != ReadSize::kLarge) {
            stream->last_read_ = data.size() < kRead ? ReadSize::kMedium : ReadSize::kLarge;
        }
        if (stream->tls_) {
            stream->tls_->on_bytes(data);
        } else {
            stream->on_read(data);
        }

        stream->on_input_taken(data.size());
        return;
    }

    if (size == UV_EOF) {
        // Check SO_ERROR, because libuv may report a reset as EOF if it follows a partial read. A truncated
        // body that is delimited by the connection's close would then look complete.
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
    reader_.leave_list();
    if (tls_) error = tls_->on_end(error);
    if (error == 0) {
        on_eof();
        return;
    }
    on_error(error);
}

// Makes the loop's write batch belong to this stream, after sending what another stream has left in it.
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
    batch.pieces[batch.piece_count] = uv_buf_init(const_cast<char*>(data), static_cast<unsigned>(size));
    ++batch.piece_count;
}

void TcpStream::write_stable(std::string_view data) {
    if (data.empty() || closing_ || !has_handle_) return;

    // Copying a small piece costs less than an iovec of its own.
    constexpr std::size_t kCopiedBytesMax = 256;
    if (data.size() <= kCopiedBytesMax) {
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
    if (data.empty() || closing_ || !has_handle_) return;
    if (data.size() > Loop::kBatchText) [[unlikely]] {
        // Send at once, so that only the part that the kernel does not take is copied.
        write_stable(data);
        loop_.flush_batch();
        return;
    }
    std::memcpy(reserve(data.size()), data.data(), data.size());
    commit(data.size());
}

void TcpStream::write_owned(std::string data) {
    if (tls_ || fallback_ || closing_ || !has_handle_) {
        write_copy(data);
        return;
    }
    loop_.flush_batch();
    if (!prepare_to_send()) return;
    bytes_written_ += data.size();
    queue_write(std::move(data));
    measure_kernel_memory();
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
    if (tls_) {
        tls_->send(pieces);
        return;
    }
    send_to_socket(pieces, bytes);
}

void TcpStream::send_to_socket(std::span<uv_buf_t> pieces, std::size_t bytes) {
    if (fallback_) [[unlikely]] {
        for (const uv_buf_t& piece : pieces)
            fallback_->output.append(piece.base, piece.len);
        queued_ += bytes;
        loop_.notify_later(*this);
        return;
    }

    const bool has_deadline = deadline_turn_ == loop_.turn();
    // Defer only a stream's first write. A second one is sent at once, so that a stream with a lot of output
    // finds out when the socket is full.
    if (may_defer_ && !has_deadline && bytes <= kDeferredMax && deferred_bytes_ == 0 && queued_ == 0) {
        defer(pieces, bytes);
        return;
    }
    if (!prepare_to_send()) return;
    bytes_written_ += bytes;
    send_now(pieces, bytes);
}

bool TcpStream::prepare_to_send() {
    loop_.send_outbox();
    if (write_error_ != 0) return false;
    const bool has_deadline = deadline_turn_ == loop_.turn();
    if (has_deadline && deadline_ != Instant::max() && read_boot_clock() >= deadline_) {
        write_error_ = UV_ETIMEDOUT;
        loop_.notify_later(*this);
        return false;
    }
    return true;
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
    deferred_bytes_ = static_cast<std::uint16_t>(bytes);
    bytes_written_ += bytes;
}

void TcpStream::stop_deferring() {
    may_defer_ = false;
    if (deferred_bytes_ != 0) loop_.send_outbox();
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
    if (sent < bytes) queue_unsent(pieces, sent, bytes);
    if (bytes_written_ - measured_at_ > kUnmeasuredOutputMax) measure_kernel_memory();
}

// Copies `pieces`, which total `bytes`, into libuv's write queue, except for the first `skip` bytes, which
// were already sent.
void TcpStream::queue_unsent(std::span<uv_buf_t> pieces, std::size_t skip, std::size_t bytes) {
    std::string rest;
    rest.reserve(bytes - skip);
    for (const uv_buf_t& piece : pieces) {
        if (skip >= piece.len) {
            skip -= piece.len;
            continue;
        }
        rest.append(piece.base + skip, piece.len - skip);
        skip = 0;
    }
    queue_write(std::move(rest));
}

void TcpStream::queue_write(std::string bytes) {
    auto* write = new QueuedWrite{.stream = this, .bytes = std::move(bytes)};
    write->request.data = write;
    if (write->bytes.size() > kLargeRead)
        write->spare_capacity.set(loop_.budget(), write->bytes.capacity() - write->bytes.size());
    uv_buf_t buffer{.base = write->bytes.data(), .len = write->bytes.size()};
    const int error = uv_write(&write->request, reinterpret_cast<uv_stream_t*>(&tcp_), &buffer, 1,
                               [](uv_write_t* request, int status) {
                                   auto* done = static_cast<QueuedWrite*>(request->data);
                                   TcpStream* stream = done->stream;
                                   stream->set_queued(stream->queued_ - done->bytes.size());
                                   delete done;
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
        delete write;
        write_error_ = error;
    } else {
        set_queued(queued_ + buffer.len);
    }
    loop_.notify_later(*this);
}

void TcpStream::set_queued(std::size_t bytes) {
    queued_ = bytes;
    count_memory();
}

void TcpStream::count_memory() {
    memory_.set(loop_.budget(), closing_ ? 0 : kernel_input_ + output_memory());
}

void TcpStream::measure_unread_input() {
    unread_.set(loop_.budget(), socket_memory(fd())[SK_MEMINFO_RMEM_ALLOC]);
}

[[gnu::noinline]] void TcpStream::measure_kernel_memory() {
    const std::size_t before = memory_.bytes();
    const auto memory = socket_memory(fd());
    measured_at_ = bytes_written_;
    kernel_input_ = paused_ ? memory[SK_MEMINFO_RMEM_ALLOC] : 0;
    // A Unix socket reports its output only in SK_MEMINFO_WMEM_ALLOC.
    kernel_output_ = std::max(memory[SK_MEMINFO_WMEM_QUEUED], memory[SK_MEMINFO_WMEM_ALLOC]);
    count_memory();

    if (output_memory() == 0) {
        backlog_.reset();
    } else if (!backlog_ || bytes_written_ - backlog_->written >= output_memory()) {
        // The peer has read all that was waiting when the last backlog began.
        backlog_ = Backlog{.since = loop_.now(), .written = bytes_written_};
    }
    if (paused_ || backlog_)
        loop_.schedule(measure_timer_, memory_.bytes() != before ? kMeasureSoon : kMeasureRarely);
}

void TcpStream::notify_owner() {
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
        blocked_notified_ = false;
        drained_pending_ = false;
        if (shutdown_wanted_) finish_shutdown();
        on_drained();
    }
}

void TcpStream::keep_alive() {
    constexpr unsigned kIdleSeconds = 60;
    peer_watch_.reset();
    if (has_handle_ && !closing_) uv_tcp_keepalive(&tcp_, 1, kIdleSeconds);
}

void TcpStream::shutdown_write() {
    if (closing_ || shutdown_wanted_ || !has_handle_) return;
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
    loop_.cancel(measure_timer_);
    memory_.clear();
    unread_.clear();
    input_loan_.reset();
    forget_wide_window();
    reader_.leave_list();
    postponed_link_.leave_list();
    if (!has_handle_) {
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
    const auto memory = socket_memory(fd());
    const std::uint32_t room =
        memory[SK_MEMINFO_SNDBUF] - std::min(memory[SK_MEMINFO_SNDBUF], memory[SK_MEMINFO_WMEM_QUEUED]);
    // The kernel uses part of the buffer for its own metadata.
    return room >= kRead + kRead / 2 ? kLargeRead : kRead;
}

// A large piece must fit into the peer's window. Bytes that waited in our socket would count as sent for the
// timeouts, and would stay in the kernel after close().
std::size_t TcpStream::splice_limit_for_sink() const {
    // Linux 5.4 added tcpi_snd_wnd, which glibc's tcp_info does not have.
    struct {
        char earlier_members[228];
        std::uint32_t peer_window;
    } info{};
    socklen_t size = sizeof info;
    ::getsockopt(fd(), IPPROTO_TCP, TCP_INFO, &info, &size);

    const auto memory = socket_memory(fd());
    const std::int64_t room = std::int64_t{std::min(info.peer_window, memory[SK_MEMINFO_SNDBUF] / 16 * 15)} -
                              memory[SK_MEMINFO_WMEM_QUEUED];
    if (room <= std::int64_t{kLargeRead}) return read_limit_for_sink();
    return static_cast<std::size_t>(std::min<std::int64_t>(room, SplicePipe::kTransferMax));
}

bool TcpStream::end_arrived() {
    // The caller should be able to write while the result of the check below is still current, so this turn's
    // output must not be deferred. Output with a deadline is never deferred, so set a deadline that never
    // expires.
    send_before(Instant::max());
    char byte = 0;
    const ssize_t got = ::recv(fd(), &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    return got >= 0 || (errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR);
}

std::size_t TcpStream::unread() const {
    if (secured()) return tls_->undelivered();  // ignores unread session tickets
    return arrived_bytes();
}

std::size_t TcpStream::arrived_bytes() const {
    int waiting = 0;
    return ::ioctl(fd(), FIONREAD, &waiting) == 0 ? static_cast<std::size_t>(waiting) : 0;
}

bool TcpStream::peer_gone(bool fin_counts) const {
    // poll() always reports POLLERR and POLLHUP.
    pollfd poll{fd(), static_cast<short>(fin_counts ? POLLRDHUP : 0), 0};
    return ::poll(&poll, 1, 0) > 0;
}

std::size_t TcpStream::unsent() const {
    int in_kernel = 0;
    if (::ioctl(fd(), SIOCOUTQ, &in_kernel) != 0) in_kernel = 0;
    return deferred_bytes_ + kept() + static_cast<std::size_t>(in_kernel);
}

int TcpStream::fd() const {
    uv_os_fd_t fd = -1;
    uv_fileno(reinterpret_cast<const uv_handle_t*>(&tcp_), &fd);
    return fd;
}

SocketAddress TcpStream::peer() const {
    SocketAddress out;
    int size = sizeof out.storage;
    if (uv_tcp_getpeername(&tcp_, reinterpret_cast<sockaddr*>(&out.storage), &size) == 0) return out;

    // getpeername() fails once the peer has reset the connection, although its input can still be read.
    // SO_PEERNAME still works then, but it rejects a buffer that is larger than the address.
    socklen_t exact_size = local().size();
    ::getsockopt(fd(), SOL_SOCKET, SO_PEERNAME, &out.storage, &exact_size);
    return out;
}

SocketAddress TcpStream::local() const {
    SocketAddress out;
    int size = sizeof out.storage;
    uv_tcp_getsockname(&tcp_, reinterpret_cast<sockaddr*>(&out.storage), &size);
    return out;
}

}  // namespace outrider::uv
