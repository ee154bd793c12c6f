// Enforces the timeouts and minimum rates of ServerLimits on an HTTP/1.1 connection.
//
// No deadline is stored. After each event, next_deadline() computes the nearest deadline from the
// connection's state.
#include <algorithm>
#include <chrono>

#include "base/http1/server_connection.h"

namespace outrider::http {

namespace {
// This value of window_base_ says that the progress at the window's start is unknown.
constexpr std::uint64_t kNotMeasured = ~std::uint64_t{0};

constexpr Duration kDrainIdleTimeout = std::chrono::seconds(1);
constexpr Duration kDisconnectCheckInterval = std::chrono::seconds(1);

// The minimum read rate is not enforced while the kernel holds at most this much unread output. So little
// memory per client is no threat.
constexpr std::uint64_t kUnwatchedOutputMax = 16 * 1024;

std::uint64_t bytes_in(Duration window, std::uint64_t bytes_per_second) {
    return bytes_per_second * static_cast<std::uint64_t>(millis_of(window)) / 1000;
}
}  // namespace

// Only a read reveals a disconnect, so a connection that is not reading must check for one.
bool ServerConnection::needs_disconnect_check() const {
    return front_ != nullptr && !reading();
}

Instant ServerConnection::next_disconnect_check() const {
    if (!needs_disconnect_check()) return Instant::max();
    return disconnect_checked_at_ + (fin_received_ ? limits_->fin_grace : kDisconnectCheckInterval);
}

// A FIN does not reveal whether the client has closed both directions or is still reading. Only a write can
// tell, because a client that has closed both directions answers it with a reset. So after a FIN, the client
// counts as still reading only if we have written something since the FIN and got no reset.
bool ServerConnection::client_seems_gone() const {
    if (peer_gone(/*fin_counts=*/false)) return true;
    if (!fin_received_ || input_ == Input::kTunnel || limits_->half_close || blocked()) return false;
    return !front_->response_started_ || bytes_written() == written_at_fin_;
}

std::uint64_t ServerConnection::progress() const {
    return expects_body() ? body_received_ : bytes_written() - unsent();
}

bool ServerConnection::has_unread_output() const {
    if (blocked()) return true;
    // The kernel has taken all output, but the client may not be reading. Finding out costs a system call, so
    // the output counts as unread until advance_window() has asked the kernel.
    return front_ == nullptr && bytes_written() - acknowledged_bytes_ > kUnwatchedOutputMax;
}

void ServerConnection::begin_window(Instant now) {
    window_ = RateWindow::kGrace;
    window_began_ = now;
    progress_at_ = now;
    if (expects_body() || blocked()) {
        window_base_ = progress();
    } else {
        // Between requests, measuring starts only when the timer fires. That saves a system call per request.
        window_base_ = kNotMeasured;
        window_ = RateWindow::kSteady;
    }
}

// Returns the nearest of all deadlines. If a transfer has no rate window yet, this begins one.
Instant ServerConnection::next_deadline() {
    const Instant now = loop().now();
    const bool sending = has_unread_output();
    Instant deadline = next_disconnect_check();
    if (expects_body() || sending) {
        if (window_ == RateWindow::kNone) begin_window(now);
        deadline = std::min(deadline, window_end());
    }
    if (expects_body()) deadline = std::min(deadline, body_idle_deadline());
    return std::min(deadline, phase_deadline(sending));
}

Instant ServerConnection::phase_deadline(bool sending) const {
    if (state_ == State::kLingering) {
        // While the client still reads the last response, only the rate window bounds the wait.
        if (blocked()) return Instant::max();
        return linger_.deadline(handler_.connections_scarce() ? limits_->body_rate_min : 0);
    }
    if (input_ == Input::kHead) return phase_began_ + limits_->header_timeout;

    // A connection with postponed input is not idle. Its next request has arrived and only waits for the
    // loop.
    if (postponed()) return Instant::max();

    // A client that pauses before the end of its response is not idle.
    if (blocked() || (sending && window_base_ != kNotMeasured && !draining_)) return Instant::max();

    if (front_ == nullptr) {
        Duration allowed = has_had_request_ ? limits_->idle_timeout
                                            : std::max(limits_->first_byte_timeout, limits_->header_timeout);
        if (draining_) allowed = std::min(allowed, kDrainIdleTimeout);
        return phase_began_ + allowed;
    }
    const bool is_half_closed_tunnel = input_ == Input::kTunnel && front_->response_finished_;
    return is_half_closed_tunnel ? phase_began_ + limits_->idle_timeout : Instant::max();
}

void ServerConnection::schedule_deadline_check() {
    const Instant deadline = next_deadline();
    if (deadline == Instant::max()) {
        loop().cancel(deadline_check_);
    } else {
        loop().timers().schedule(deadline_check_, deadline);
    }
}

// Responds with 408 if a response is still possible, and otherwise resets the connection.
void ServerConnection::transfer_timed_out(AbortReason reason) {
    if (expects_body() && !back_->response_started_) {
        reject(408, "the request body arrived too slowly");
        advance_queue();
        return;
    }
    abort_all(reason);
    close(/*reset=*/true);
}

// Closes the connection if the client has gone.
void ServerConnection::check_for_disconnect(Instant now) {
    if (client_seems_gone()) {
        kill(AbortReason::kClientGone);
        return;
    }

    disconnect_checked_at_ = now;

    // A FIN may have arrived behind bytes that we have not read yet. Tell the handler, but do not abort the
    // stream, because those bytes may complete the request.
    if (!fin_received_ && input_ != Input::kTunnel && peer_gone(/*fin_counts=*/true))
        front_->handler_->on_client_ended();
}

bool ServerConnection::advance_window(Instant now) {
    const std::uint64_t transferred = progress();
    const bool client_has_everything = !expects_body() && unsent() == 0;
    if (client_has_everything) {
        acknowledged_bytes_ = bytes_written();
        window_ = RateWindow::kNone;
        return true;
    }

    const std::uint64_t moved = transferred - window_base_;
    if (moved != 0) progress_at_ = now;
    const std::uint64_t rate = expects_body() ? limits_->body_rate_min : limits_->read_rate_min;
    const std::uint64_t bytes_min = handler_.connections_scarce() ? bytes_in(window_length(), rate) : 0;
    const bool is_below_rate = window_base_ != kNotMeasured && moved < bytes_min;
    const Duration pause_max = limits_->pause_max(front_ != nullptr && front_->blocks_other_requests());
    if (is_below_rate || now - progress_at_ >= pause_max) return false;

    window_began_ = now;
    window_base_ = transferred;
    window_ = RateWindow::kSteady;
    return true;
}

void ServerConnection::check_deadlines(Instant now) {
    if (closing()) return;
    renew_limits();

    if (now >= next_disconnect_check()) check_for_disconnect(now);
    if (closing()) return;

    if (expects_body() && now >= body_idle_deadline()) {
        transfer_timed_out(AbortReason::kBodyTimeout);
        return;
    }

    const bool measures_rate = window_ != RateWindow::kNone && (expects_body() || has_unread_output());
    if (measures_rate && now >= window_end()) {
        const bool is_fast_enough = advance_window(now);
        if (!is_fast_enough) {
            transfer_timed_out(expects_body() ? AbortReason::kBodyTimeout : AbortReason::kReadTimeout);
            return;
        }
    }

    if (now >= next_deadline()) {
        if (state_ == State::kLingering) {
            close();
            return;
        }
        if (input_ == Input::kHead) {
            reject(408, "the request headers arrived too slowly");
            advance_queue();
            return;
        }
        if (front_ == nullptr || input_ == Input::kTunnel) {
            kill(AbortReason::kShutdown);
            return;
        }
    }
    schedule_deadline_check();
}

}  // namespace outrider::http
