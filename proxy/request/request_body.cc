#include "proxy/request/request_body.h"

#include "filters/filter.h"

namespace outrider::proxy {

namespace {

// A request's fixed cost covers a buffer of this size, so a pooled request keeps that much memory.
constexpr std::size_t kSmallBodyBytesMax = 4096;

}  // namespace

void RequestBody::write(std::span<const std::string_view> slices) {
    if (state_.reader != nullptr) {
        state_.reader->on_request_body(slices);
    } else if (!state_.discarding) {
        append(slices);
        read_disable();
    }
}

void RequestBody::end(std::span<const http::Field> trailers, Arena& arena,
                      const config::RouteSettings* route) {
    state_.complete = true;
    for (const http::Field& field : trailers) {
        // Some servers merge trailers into the head, where one could replace a field that the route sets.
        if (route != nullptr && filters::sets_or_removes(route->request_headers, field.name)) continue;
        trailers_.push_back({arena.copy(field.name), arena.copy(field.value)});
    }
    if (state_.reader != nullptr) state_.reader->on_request_end();
}

// A small copy is not charged to the budget, because a request's fixed cost covers it. With the limit
// SIZE_MAX, a layer has already charged the body.
bool RequestBody::reserve_retry_buffer(std::size_t bytes) {
    if (state_.awaits_go_ahead)
        return bytes <= kSmallBodyBytesMax || retry_charge_.try_set(budget_, bytes, Budget::Level::kBody);
    if (bytes > state_.retry_bytes_max) return false;
    return bytes <= kSmallBodyBytesMax || state_.retry_bytes_max == SIZE_MAX ||
           retry_charge_.try_set(budget_, bytes, Budget::Level::kOptional);
}

void RequestBody::send_go_ahead() {
    state_.owes_go_ahead = false;
    if (state_.client->response_started()) return;
    http::ResponseHead go_ahead;
    go_ahead.status = kGoAheadStatus;
    state_.client->send_informational(go_ahead);
}

void RequestBody::on_go_ahead() {
    state_.awaits_go_ahead = false;
    if (!state_.sent_bytes_discarded) on_text_sent();
    if (!state_.read_disabled) read_enable();
}

void RequestBody::clear() {
    retry_charge_.clear();
    state_ = {};
    trailers_.clear();
    if (text_.capacity() > kSmallBodyBytesMax) std::string().swap(text_);
    text_.clear();
}

}  // namespace outrider::proxy
