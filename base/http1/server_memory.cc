// Offers an HTTP/1.1 connection for eviction (base/http/eviction.h), and ends it.
#include <algorithm>

#include "base/http1/server_connection.h"

namespace outrider::http {

// Returns nullopt unless only the client's next bytes, or memory for them, can advance the connection.
std::optional<Duration> ServerConnection::input_wait() {
    if (front_ == nullptr) return loop().now() - phase_began_;
    if (front_ != back_ || !delivers_body()) return std::nullopt;
    if (front_->holding().waits_for_memory || expects_body()) return loop().now() - front_->began();
    if (body_read_disabled_ || awaits_continue_) return std::nullopt;
    return kSilentStreamWait;
}

void ServerConnection::add_eviction_candidates(std::vector<EvictionCandidate>& candidates) {
    if (closing()) return;

    // A client that has read its last response may have sent the next request before we measure again.
    const bool output_waits = blocked() || (output_memory() != 0 && unsent() != 0);
    const std::optional<Duration> waited = output_waits ? output_wait() : input_wait();
    if (!waited) return;

    std::size_t buffered = input_charge_.bytes() + input_memory() + (output_waits ? output_memory() : 0);
    for (const Http1ServerStream* stream = front_; stream != nullptr; stream = stream->next_)
        buffered += std::max(stream->charge_.bytes(), kStreamBytes) - kStreamBytes + stream->holding().bytes;
    candidates.push_back({.connection = this,
                          .fixed_bytes = fixed_charge_.bytes() + stream_count_ * kStreamBytes,
                          .buffered_bytes = buffered,
                          .waited = *waited});
}

std::optional<std::string> ServerConnection::evict(std::int32_t) {
    if (closing()) return std::nullopt;
    const bool has_output = unsent() != 0;
    const bool has_request = front_ != nullptr || input_ == Input::kHead || has_output;
    const std::string route(front_ != nullptr ? front_->holding().route : "");

    if (input_ == Input::kBody && !back_->response_started_ && !has_output) {
        reject(503, kEvictedReason);
        advance_queue();
    } else {
        // Only a reset frees the kernel's buffers at once.
        abort_all(has_output ? AbortReason::kReadTimeout : AbortReason::kBodyTimeout);
        close(/*reset=*/has_request);
        fixed_charge_.clear();
    }

    parser_.reset();
    pending_.reset();
    count_input();
    return has_request ? std::optional(route) : std::nullopt;
}

}  // namespace outrider::http
