// Reports an HTTP/1.1 connection as a candidate for eviction (base/http/eviction.h), and evicts it if it is
// chosen.
#include "base/http1/server_connection.h"

namespace outrider::http {

// Returns how long the connection has been waiting for input from the client, or how long it has been holding
// pipelined input. Returns nullopt if the connection's only request is waiting for the service.
std::optional<Duration> ServerConnection::input_wait() {
    // The next request has already arrived, so the idle time before it must not count toward eviction.
    if (unread_memory() != 0 && next_request_arrived()) return Duration(0);
    if (front_ == nullptr) return loop().now() - phase_began_;
    const bool has_unread_request = !delivers_body() && unread_memory() != 0;
    if (front_ != back_ || has_next_request() || has_unread_request) return loop().now() - back_->began();
    if (!delivers_body()) return std::nullopt;
    if (front_->holding().waits_for_memory || expects_body()) return loop().now() - front_->began();
    if (body_read_disabled_ || awaits_continue_) return std::nullopt;
    return kSilentStreamWait;
}

void ServerConnection::add_eviction_candidates(std::vector<EvictionCandidate>& candidates) {
    if (closing()) return;

    // output_memory() is based on the last measurement, which may be stale: the client may since have read
    // its response and sent the next request. So also check unsent(), which asks the kernel.
    const bool output_waits = blocked() || (output_memory() != 0 && unsent() != 0);
    const std::optional<Duration> waited = output_waits ? output_wait() : input_wait();
    if (!waited) return;

    std::size_t buffered = input_charge_.bytes() + input_memory() + (output_waits ? output_memory() : 0);
    for (const Http1ServerStream* stream = front_; stream != nullptr; stream = stream->next_)
        buffered += stream->charge_.bytes() + stream->holding().bytes;
    candidates.push_back({.connection = this,
                          .fixed_bytes = fixed_charge_.bytes() + stream_count_ * kStreamBytes,
                          .buffered_bytes = buffered,
                          .has_unread_input = unread_memory() != 0,
                          .is_idle = idle_since() && input_ != Input::kHead && !output_waits,
                          .waited = *waited});
}

std::optional<std::string> ServerConnection::evict(std::int32_t) {
    if (closing()) return std::nullopt;
    const bool has_output = unsent() != 0;
    const bool has_request = front_ != nullptr || has_next_request() || has_output || next_request_arrived();
    const std::string route(front_ != nullptr ? front_->holding().route : "");

    // Prefer refusing only the newest request, so that the requests before it still get their responses.
    // Input after an upgrade request does not count as a request, because it may be tunnel data.
    const bool has_unparsed_request = back_ != nullptr && !back_->request_.upgrade && has_next_request();
    const bool can_refuse =
        input_ == Input::kBody ? !back_->response_started_ : waits_to_start_ || has_unparsed_request;

    // Respond with 503 only if the socket holds no unread input. A refused client may keep sending, and
    // unread input suggests that this worker has fallen behind and could not discard more input fast enough.
    if (can_refuse && !has_output && unread_memory() == 0) {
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

    // Keep reading, to discard the input that the kernel holds and so free its memory.
    update_reading();
    return has_request ? std::optional(route) : std::nullopt;
}

}  // namespace outrider::http
