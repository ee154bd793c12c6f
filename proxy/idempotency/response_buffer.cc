#include "proxy/idempotency/response_buffer.h"

namespace outrider::proxy {

void ResponseBuffer::add_head(http::ResponseHead& head) {
    for (http::FieldRef& field : head.all())
        field.dropped |= field.id == http::FieldId::kTrailer;  // only gRPC trailers are recorded
    if (head.framing == http::Framing::kLength) {
        length_ = head.content_length;
        if (head.content_length <= bytes_max_) body_.reserve(head.content_length);
    }

    status_ = head.status;
    head_ = http::serialize_head(head);
    too_large_ = exceeds_max() || !request_.reserve_bytes(http::large_head_bytes(head_.size()));
}

void ResponseBuffer::add_body(std::span<const std::string_view> slices) {
    std::size_t added_bytes = 0;
    for (const std::string_view slice : slices)
        added_bytes += slice.size();
    body_bytes_ += added_bytes;
    too_large_ = too_large_ || exceeds_max() || !request_.reserve_bytes(added_bytes);
    if (too_large_) {
        begin_streaming();
        request_.release_bytes(body_.size());
        std::string().swap(body_);  // frees the memory
    }

    for (const std::string_view slice : slices) {
        if (!too_large_) body_.append(slice);
        if (streaming_) stream(slice);
    }
}

void ResponseBuffer::store_trailers(std::span<const http::Field> trailers) {
    http::append_trailers(head_, trailers);
    too_large_ |= exceeds_max();
}

void ResponseBuffer::end(std::span<const http::Field> trailers) {
    cancel_timer();
    if (streaming_) {
        for (const http::Field& field : trailers)
            trailers_.push_back({request_.arena.copy(field.name), request_.arena.copy(field.value)});
    }

    if (!length_) body_.shrink_to_fit();  // stored for the key's TTL
    record_ = std::make_shared<const idempotency::StoredResponse>(
        idempotency::StoredResponse{std::move(head_), std::move(body_)});
}

void ResponseBuffer::stream_if_slow() {
    constexpr Duration kStreamAfter = std::chrono::milliseconds(100);
    if (!length_ && source_.has_sink()) request_.loop().schedule(stream_timer_, kStreamAfter);
}

void ResponseBuffer::begin_streaming() {
    if (streaming_) return;
    streaming_ = true;
    if (!source_.has_sink()) return;

    http::StoredHead stored;
    if (!stored.parse(head_, status_)) {
        source_.take_sink().on_failed(unstorable_head());
        return;
    }

    stored.head().framing = length_ ? http::Framing::kLength : http::Framing::kUntilClose;
    stored.head().content_length = length_.value_or(0);
    client_has_head_ = !client_left();
    source_.sink().on_head(stored.head());
    stream(body_);
}

// Passes body bytes to the client. If the body's length is known, the most recent byte is withheld, because
// it might be the body's last byte. Sending that byte would give the client a complete response before the
// store has recorded the response.
void ResponseBuffer::stream(std::string_view slice) {
    if (slice.empty()) return;
    if (!length_) {
        source_.sink().on_body({&slice, 1}, SliceLifetime::kReturn);
        return;
    }
    const char before = withheld_byte_.value_or('\0');
    const std::string_view pieces[] = {{&before, withheld_byte_ ? 1U : 0U},
                                       slice.substr(0, slice.size() - 1)};
    withheld_byte_ = slice.back();
    source_.sink().on_body(pieces, SliceLifetime::kReturn);
}

void ResponseBuffer::send_last_byte() {
    if (!withheld_byte_) return;
    const char last = *withheld_byte_;
    withheld_byte_.reset();
    const std::string_view piece(&last, 1);
    source_.sink().on_body({&piece, 1}, SliceLifetime::kReturn);
}

void ResponseBuffer::deliver() {
    if (streaming_) {
        send_last_byte();
        source_.take_sink().on_end(trailers_);
    } else if (http::StoredHead stored; stored.parse(record_->headers, status_)) {
        deliver_stored(source_, stored, record_->body, has_no_body(request_, status_));
    } else {
        source_.take_sink().on_failed(unstorable_head());
    }
}

}  // namespace outrider::proxy
