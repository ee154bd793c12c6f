#include "proxy/request/request_body.h"

#include <algorithm>

#include "filters/filter.h"
#include "proxy/request/body_queue.h"

namespace outrider::proxy {

void RequestBody::write(std::span<const std::string_view> slices) {
    if (state_.observer != nullptr) state_.observer->observe(slices);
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
        // Drop a trailer if the route sets or removes a header of that name. Some servers merge trailers into
        // the headers, so a client could otherwise override the route's rule.
        if (route != nullptr && filters::sets_or_removes(route->request_headers, field.name)) continue;
        trailers_.push_back({arena.copy(field.name), arena.copy(field.value)});
    }
    if (state_.reader != nullptr) state_.reader->on_request_end();
}

void RequestBody::set_capacity(std::size_t bytes) {
    std::string sized;
    sized.reserve(std::max(bytes, text_.size()));
    sized += text_;
    text_.swap(sized);
    count_memory();
}

bool RequestBody::reserve_retry_buffer(std::size_t bytes) {
    if (state_.awaits_go_ahead) return bytes <= kUncountedMax || !budget_.above(Budget::Level::kFull);
    if (bytes > state_.retry_bytes_max) return false;

    // A small body, such as a payment's, always keeps its retry buffer, regardless of how much memory other
    // retry buffers use.
    if (bytes <= (state_.retry_bytes_max == SIZE_MAX ? BodyQueue::kSmallMax : kUncountedMax)) return true;
    if (!budget_.add_retry_bytes(static_cast<std::int64_t>(bytes) - retry_bytes_)) return false;
    retry_bytes_ = static_cast<std::int64_t>(bytes);
    return true;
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
    state_ = {};
    trailers_.clear();
    free_text();
}

}  // namespace outrider::proxy
