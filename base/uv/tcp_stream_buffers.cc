// Sizes a stream's receive buffer. docs/limits.md explains the rules under "Socket buffers".
#include <algorithm>

#include <netinet/in.h>
#include <netinet/tcp.h>

#include "base/uv/acceptor.h"
#include "base/uv/socket_option.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {
namespace {

// If the round-trip time to the peer is shorter than this, the socket gets a receive buffer of a fixed size.
// Otherwise the kernel would grow the buffer to several megabytes. Only a distant peer needs such a large
// buffer, and the buffer fills up whenever the stream pauses.
//
// The kernel doubles each of the SO_RCVBUF values below. Its default buffer is 128 KiB.
constexpr Duration kNearRoundTrip = std::chrono::milliseconds(2);

// The SO_RCVBUF for a nearby client. It is small, because every client can fill its buffer before the memory
// budget counts the input. With buffers of twice this size, a flood of clients exceeded the memory limit. The
// drawback of a small buffer is that an upload carries less per round trip.
constexpr int kNearClientBuffer = 64 * 1024;

// The SO_RCVBUF after use_small_receive_buffer(). Receiving a large response through this buffer takes up to
// twice as much CPU time.
constexpr int kSmallBuffer = 16 * 1024;

// A usual first window has at least ten packets, so a smaller one comes from Acceptor::set_narrow_windows().
constexpr std::uint32_t kNarrowWindowMax = 14'000;

// A client needs a wide window if it sends this much without a pause of kWindowIdle. A TLS handshake takes
// less.
constexpr std::size_t kNarrowBytesMax = 4096;
constexpr Duration kWindowIdle = std::chrono::seconds(1);

}  // namespace

// The size does not shrink while the buffer is in use, because the kernel would drop packets.
void TcpStream::fix_receive_buffer_if_near() {
    tcp_info info{};
    socklen_t size = sizeof info;
    ::getsockopt(fd(), IPPROTO_TCP, TCP_INFO, &info, &size);

    // The round-trip time is 0 for a Unix socket, and may be 0 after a SYN cookie or a retransmitted SYN.
    is_near_ = info.tcpi_rtt != 0 && std::chrono::microseconds(info.tcpi_rtt) < kNearRoundTrip;
    if (!is_client_ && info.tcpi_rcv_ssthresh != 0) {
        if (info.tcpi_rcv_ssthresh <= kNarrowWindowMax) {
            // The kernel would otherwise widen the window by itself.
            lock_receive_buffer(fd());
            window_.state = Window::State::kNarrow;
            return;
        }
        count_wide_window();
    }
    if (is_near_)
        set_option(fd(), SOL_SOCKET, SO_RCVBUF, is_client_ ? kNearUpstreamBuffer : kNearClientBuffer);
}

// The buffer is unlocked during the handshake. A locked one would limit the window's scale for the whole
// connection (RFC 7323, section 2.2), and so rule out a loan.
void TcpStream::begin_small_receive_buffer() {
    set_option(fd(), SOL_SOCKET, SO_RCVBUF, kSmallBuffer);
    unlock_buffers(fd());
}

void TcpStream::fix_small_receive_buffer() {
    set_option(fd(), SOL_SOCKET, SO_RCVBUF, kSmallBuffer);
    is_near_ = true;
}

void TcpStream::count_wide_window() {
    if (loop_.wide_windows_max_ == SIZE_MAX) {
        window_.state = Window::State::kUnlimited;
        return;
    }
    window_.state = Window::State::kWide;
    window_.needed_at = loop_.now();
    loop_.wide_windows_.push_back(window_.link);
    ++loop_.wide_window_count_;
}

void TcpStream::forget_wide_window() {
    if (!window_.link.in_list()) return;
    window_.link.leave_list();
    --loop_.wide_window_count_;
}

// Returns true if one more window may be wide, perhaps after it has narrowed the longest unused one.
bool TcpStream::make_room_for_wide_window() {
    if (loop_.wide_window_count_ < loop_.wide_windows_max_) return true;
    TcpStream& oldest = loop_.wide_windows_.front()->stream;
    if (loop_.now() - oldest.window_.needed_at < kWindowIdle) return false;
    if (oldest.paused_ || oldest.input_arrived()) {
        oldest.window_.needed_at = loop_.now();
        loop_.wide_windows_.push_back(oldest.window_.link);
        return false;
    }

    oldest.forget_wide_window();
    oldest.input_loan_.reset();
    oldest.window_.state = Window::State::kNarrow;
    set_option(oldest.fd(), SOL_SOCKET, SO_RCVBUF, kNarrowBuffer);
    return true;
}

[[gnu::noinline]] void TcpStream::record_window_use(std::size_t bytes) {
    const Instant now = loop_.now();
    if (now - window_.read_at >= kWindowIdle) window_.bytes = 0;
    window_.read_at = now;
    window_.bytes = static_cast<std::uint16_t>(std::min(window_.bytes + bytes, kNarrowBytesMax));
    if (window_.bytes < kNarrowBytesMax || closing_) return;

    if (window_.state == Window::State::kWide) {
        window_.bytes = 0;
        window_.needed_at = now;
        loop_.wide_windows_.push_back(window_.link);
        return;
    }

    // If the owner has paused, a wider window would only fill the kernel's buffer.
    if (!reading_ || !make_room_for_wide_window()) return;
    count_wide_window();

    // A larger buffer alone would not widen the window, which the kernel has clamped to the first buffer.
    set_option(fd(), SOL_SOCKET, SO_RCVBUF, kNearClientBuffer);
    set_option(fd(), IPPROTO_TCP, TCP_WINDOW_CLAMP, 2 * kNearClientBuffer);
    if (!is_near_) unlock_buffers(fd());
}

// Lets the kernel size the receive buffer again. The new owner speaks HTTP/2, whose flow control already
// bounds the input. A full fixed buffer would stall all streams from a proxy in front of Outrider, and
// HAProxy 2.6 then opens streams out of order. Before Linux 5.14, the size stays fixed.
void TcpStream::take_over_window(TcpStream& from) {
    window_.state = from.window_.state;
    if (window_.state != Window::State::kNarrow) unlock_buffers(fd());
    if (window_.state == Window::State::kWide) count_wide_window();
}

// A distant peer needs no loan, because the kernel grows its buffer.
void TcpStream::borrow_buffer() {
    if (input_loan_ || !is_near_ || window_.state == Window::State::kNarrow) return;
    input_loan_ = InputLoan::take(loop_, fd());
    if (!input_loan_) return;
    small_receive_buffer_ = false;
    loop_.pipe_.enlarge();
}

}  // namespace outrider::uv
