// Passes a stream's input to another stream through the loop's pipe, in place of a read and a write.
#include <algorithm>
#include <utility>

#include <netinet/tcp.h>

#include "base/uv/acceptor.h"
#include "base/uv/socket_option.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

// Spliced bytes go straight to the socket. They would bypass encryption and the send deadline, and overtake
// queued output.
bool TcpStream::accepts_splice() const {
    const bool has_deadline = deadline_turn_ == loop_.turn() && deadline_ != Instant::max();
    return !tls_ && !fallback_ && !closing_ && !has_deadline && queued_ == 0 && write_error_ == 0;
}

// Returns true if the waiting input should be spliced, and then leaves the details in Loop::next_splice_.
[[gnu::noinline]] bool TcpStream::plan_splice() {
    if (tls_ || !loop_.pipe_.is_open()) return false;
    const SpliceOffer offer = splice_offer();
    if (offer.sink == nullptr || !offer.sink->accepts_splice()) return false;

    if (offer.bytes >= kLargeRead) borrow_buffer();
    if (input_loan_) input_loan_->expect(offer.bytes);

    // A small piece is cheaper to copy. It may also keep a whole page of the network card alive, which the
    // sink's buffer would not count. The end of the input, an error and urgent data all give 0 here.
    const std::size_t arrived = arrived_bytes();
    if (arrived < kMediumReadMin) return false;

    // The owner must see bytes that follow the offered ones. For example, it must not reuse a connection
    // whose response is longer than its Content-Length.
    if (arrived > offer.bytes) return false;

    const bool may_be_large = arrived > kLargeRead && offer.sink->is_near_;
    const std::size_t limit =
        may_be_large ? offer.sink->splice_limit_for_sink() : offer.sink->read_limit_for_sink();
    loop_.next_splice_ = {.sink = offer.sink, .bytes = std::min(arrived, limit)};
    return true;
}

// Carries out the plan, and goes on while more input waits, as libuv does with reads.
[[gnu::noinline]] void TcpStream::splice_input() {
    constexpr int kSplicesMax = 32;
    for (int count = 1;; ++count) {
        splice_once();
        loop_.after_socket_event(/*may_run_tasks=*/false);
        if (count == kSplicesMax || !reading_ || last_read_ == ReadSize::kSmall) return;
        if (input_loan_ && input_loan_->gathers()) return;
        if (!may_read() || !plan_splice()) return;
    }
}

void TcpStream::splice_once() {
    const Loop::Event event(loop_);
    const Loop::Splice plan = std::exchange(loop_.next_splice_, {});
    TcpStream& sink = *plan.sink;

    // The sink's headers may still wait in the outbox, and sending them may block or break the sink.
    loop_.flush();
    SplicePipe::Transfer moved;
    if (sink.accepts_splice()) {
        // The kernel applies its limit on unsent bytes before it sends any of a piece.
        const bool is_large = plan.bytes > kLargeRead;
        if (is_large) set_option(sink.fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, 2 * SplicePipe::kTransferMax);
        moved = loop_.pipe_.transfer(fd(), sink.fd(), plan.bytes);
        if (is_large) set_option(sink.fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, kUnsentMax);
    }
    const std::size_t taken = moved.taken;

    // After kSmall, the next input is read in the ordinary way.
    last_read_ = taken < kMediumReadMin ? ReadSize::kSmall : ReadSize::kMedium;
    if (taken == 0) return;
    release_unread_input(taken);
    on_input_taken(taken);
    sink.finish_splice(std::move(moved));
    on_spliced_out(taken);
}

// Does for spliced bytes what send_to_socket() does after its system call.
void TcpStream::finish_splice(SplicePipe::Transfer moved) {
    bytes_written_ += moved.taken;
    if (moved.error != 0) {
        write_error_ = moved.error;
        loop_.notify_later(*this);
    } else if (!moved.unsent.empty()) {
        queue_write(std::move(moved.unsent));
    }
    measure_kernel_memory();
    on_spliced_in(moved.taken);
}

}  // namespace outrider::uv
