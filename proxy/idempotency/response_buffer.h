// Buffers a response for the key store, and withholds the end of the response from the client until deliver()
// is called.
//
// Normally the whole response is withheld. A response that is too large to store, or that is slow and has no
// known length, is streamed instead. Only its end is then withheld, including the last byte if the length is
// known.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/member_timer.h"
#include "proxy/layers/stored_response.h"

namespace outrider::proxy {

class ResponseBuffer {
  public:
    // The response goes to the sink of `source`. Both references must outlive the buffer.
    ResponseBuffer(ResponseSource& source, Request& request, Bytes bytes_max)
        : source_(source), request_(request), bytes_max_(bytes_max.value) {}

    // These take the response in this order. Trailers are recorded only after store_trailers().
    void add_head(http::ResponseHead& head);
    void add_body(std::span<const std::string_view> slices);
    void store_trailers(std::span<const http::Field> trailers);
    void end(std::span<const http::Field> trailers);

    // Passes the headers and the buffered bytes to the sink, unless the response already streams.
    void begin_streaming();
    void stream_if_slow();
    void cancel_timer() { request_.loop().cancel(stream_timer_); }
    void send_last_byte();

    // Sends what was withheld, and detaches the sink. The response must have ended.
    void deliver();

    bool expects_body() const { return !has_no_body(request_, status_) && length_ != 0U; }
    bool streaming() const { return streaming_; }
    bool exceeds_max() const { return head_.size() + body_bytes_ > bytes_max_; }
    bool too_large() const { return too_large_; }  // for max_response or the budget
    bool client_left() const { return !source_.has_sink() || request_.client || request_.client_ended; }
    bool client_missed_head() const { return client_left() && !client_has_head_; }

    // end() moves the body into the record.
    std::string_view body() const { return body_; }
    const std::shared_ptr<const idempotency::StoredResponse>& record() const { return record_; }

  private:
    void stream(std::string_view slice);

    ResponseSource& source_;
    Request& request_;
    const std::uint64_t bytes_max_;
    MemberTimer<&ResponseBuffer::begin_streaming> stream_timer_{*this};

    int status_ = 0;
    std::optional<std::uint64_t> length_;  // Content-Length, if known
    std::string head_;                     // http::serialize_head()
    std::string body_;
    std::uint64_t body_bytes_ = 0;  // received so far
    std::shared_ptr<const idempotency::StoredResponse> record_;
    bool too_large_ = false;

    bool streaming_ = false;
    bool client_has_head_ = false;
    std::optional<char> withheld_byte_;
    std::vector<http::Field> trailers_;  // in the request's arena
};

}  // namespace outrider::proxy
