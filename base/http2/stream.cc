#include "base/http2/stream.h"

#include <utility>

#include "base/http2/session.h"

namespace outrider::http2 {

namespace {
constexpr std::size_t kBlockedAt = 32 * 1024;  // unsent bytes
// While memory is short, a stream blocks its producer at this smaller number of unsent bytes. In a shortage,
// receive windows are reduced so that waiting bytes stay with their sender (see InitialWindow). That would
// save no memory if this stream accepted the bytes and buffered them.
constexpr std::size_t kBlockedEarlyAt = InitialWindow::kNarrow / 4;
// shrink_output() tolerates this many unused bytes, so that small buffers are never copied.
constexpr std::size_t kSlack = 4096;
constexpr std::size_t kSlicesKept = 64;
}  // namespace

void Stream::Wire::drop_input() {
    interim_in.clear();
    head_in.clear();
    trailers_in.clear();
    body_in.clear();
}

void Stream::dispatch_events(std::vector<http::Field>& trailers) {
    Wire::State& state = wire_.state;
    for (FieldBlock& interim : wire_.interim_in) {
        if (!state.muted) on_stream_head(interim, /*more=*/true);
    }

    wire_.interim_in.clear();
    trailers.clear();
    if (state.end_received && !state.end_dispatched) wire_.trailers_in.to_trailers(wire_.head_in, trailers);
    if (!state.muted && state.head_received && !state.head_dispatched) {
        state.head_dispatched = true;
        const bool more = !state.end_received || !wire_.body_in.empty() || !trailers.empty();
        on_stream_head(wire_.head_in, more);
    }

    if (!state.muted && !wire_.body_in.empty()) {
        std::size_t bytes = 0;
        for (const std::string_view slice : wire_.body_in)
            bytes += slice.size();
        state.withheld += bytes;
        on_stream_body(wire_.body_in, bytes);
        if (state.window_held) {
            state.session->count_window(*this);
        } else {
            release_window();
        }
    }

    wire_.body_in.clear();
    if (wire_.body_in.capacity() > kSlicesKept) std::vector<std::string_view>().swap(wire_.body_in);

    if (!state.muted && state.end_received && !state.end_dispatched) {
        state.end_dispatched = true;
        state.session->count_window(*this);
        on_stream_end(trailers);
        wire_.trailers_in.clear();
    }

    if (!state.closed && state.blocked && wire_.unsent() == 0) {
        state.blocked = false;
        // The buffer is freed now, because a stream may be silent for hours after one large message.
        clear_buffer(wire_.body_out);
        state.body_begin = 0;
        on_stream_drained();
    }
}

void Stream::dispatch_close() {
    wire_.drop_input();
    clear_buffer(wire_.head_out);
    clear_buffer(wire_.body_out);
    clear_buffer(wire_.trailers_out);
    wire_.state.body_begin = 0;
    wire_.window_charge.clear();
    on_stream_closed(wire_.state.code);
}

http::HeadWriter Stream::begin_fields(std::size_t bound) {
    wire_.head_out.resize(bound);
    return http::HeadWriter(wire_.head_out.data());
}

bool Stream::fields_exceed(const http::HeadWriter& fields, std::size_t bytes_max) const {
    // Skip the exact count for small headers. The exact count adds kFieldOverhead to each field, but even the
    // shortest field then counts for less than eight times the length of its line.
    if (8 * fields.size() < bytes_max) return false;
    std::size_t bytes = 0;
    for_each_line({wire_.head_out.data(), fields.size()}, [&](std::string_view name, std::string_view value) {
        bytes += name.size() + value.size() + kFieldOverhead;
    });
    return bytes > bytes_max;
}

void Stream::send_head(const http::HeadWriter& fields, bool bodiless) {
    wire_.head_out.resize(fields.size());
    if (bodiless || wire_.state.closed) return;
    wire_.state.head = std::max(wire_.state.head, Wire::State::Output::kReady);
    wire_.state.session->mark_pending(*this);
}

void Stream::send_interim(const http::HeadWriter& fields) {
    if (!wire_.state.closed)
        wire_.state.session->submit_interim(*this, {wire_.head_out.data(), fields.size()});
}

std::size_t Stream::send_body(std::span<const std::string_view> slices) {
    if (wire_.state.closed) return 0;
    const std::size_t before = wire_.unsent();
    if (wire_.state.body_begin > before) {
        wire_.body_out.erase(0, wire_.state.body_begin);
        wire_.state.body_begin = 0;
    }

    // One read can bring hundreds of small messages, and the buffer should grow only once for them.
    std::size_t size = wire_.body_out.size();
    for (const std::string_view slice : slices)
        size += slice.size();
    wire_.body_out.reserve(size);
    for (const std::string_view slice : slices)
        wire_.body_out += slice;
    if (wire_.unsent() >= kBlockedAt ||
        (wire_.unsent() >= kBlockedEarlyAt && wire_.state.session->memory_is_short()))
        wire_.state.blocked = true;
    wire_.state.session->mark_pending(*this);
    return wire_.unsent() - before;
}

std::size_t Stream::shrink_output() {
    // Shrink only when much of the buffer is unused. An append doubles the capacity, and undoing that
    // immediately would copy a large backlog twice on each read.
    if (wire_.body_out.size() > 2 * wire_.unsent() + kSlack ||
        wire_.body_out.capacity() > 4 * wire_.unsent() + kSlack) {
        wire_.body_out.substr(wire_.state.body_begin).swap(wire_.body_out);
        wire_.state.body_begin = 0;
    }
    return wire_.unsent() == 0 ? 0 : wire_.body_out.size();
}

void Stream::send_end(std::span<const http::Field> trailers) {
    if (wire_.state.closed) return;
    for (const http::Field& f : trailers)
        wire_.trailers_out.append(f.name).append(": ").append(f.value).append("\r\n");
    wire_.state.head = std::max(wire_.state.head, Wire::State::Output::kReady);
    wire_.state.end_ready = true;
    wire_.state.session->mark_pending(*this);
}

void Stream::send_abort() {
    if (wire_.state.closed) return;
    if (wire_.state.head == Wire::State::Output::kNone || (head_sent() && wire_.unsent() == 0)) {
        reset(ErrorCode::kInternal);
        return;
    }
    wire_.state.aborting = true;
    wire_.state.session->mark_pending(*this);
}

void Stream::reset(ErrorCode code) {
    wire_.state.muted = true;
    if (!wire_.state.closed) wire_.state.session->submit_reset(*this, code);
}

void Stream::hold_window() {
    if (!wire_.state.window_held && !wire_.state.closed) wire_.state.session->on_window_held();
    wire_.state.window_held = true;
}

void Stream::release_window() {
    if (wire_.state.window_held && !wire_.state.closed) wire_.state.session->on_window_released();
    wire_.state.window_held = false;
    const std::size_t bytes = std::exchange(wire_.state.withheld, 0);
    if (bytes != 0 && !wire_.state.closed && !wire_.state.end_received)
        wire_.state.session->open_window(*this, bytes);
}

}  // namespace outrider::http2
