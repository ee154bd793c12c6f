#include "base/http2/session.h"

#include <algorithm>
#include <array>
#include <utility>

#include <nghttp2/nghttp2.h>

#include "base/check.h"

namespace outrider::http2 {

namespace {
// At most this many frames, plus two for each open stream, may be queued for a peer that does not read.
// nghttp2 itself limits only PING and SETTINGS acks.
constexpr std::size_t kQueuedFramesMax = 4000;

// A connection gives its unused pages back after it has been quiet for between one and two such intervals.
constexpr Duration kQuietInterval = std::chrono::seconds(1);

// Returns the connection-level window to use once a stream's window has grown. It should be large, so that it
// does not slow that stream down. But it must be a small part of the memory budget, because a burst of new
// streams can fill all of it before the peer learns that we have reduced their windows.
std::int32_t grown_connection_window(const Budget& budget) {
    constexpr std::int64_t kWindowMax = std::int64_t{8} * kStreamWindowMax;
    const std::int64_t affordable = budget.bytes_max() / 24;
    return static_cast<std::int32_t>(std::clamp<std::int64_t>(affordable, kConnectionWindow, kWindowMax));
}

void append_big_endian(std::string& out, std::uint32_t number) {
    for (int shift = 24; shift >= 0; shift -= 8)
        out += static_cast<char>(number >> shift);
}

// After a fatal error nghttp2 sends nothing more, so GOAWAY is built by hand (RFC 9113 section 6.8).
std::string goaway_frame(std::int32_t last_id, ErrorCode code, std::string_view text) {
    constexpr std::size_t kIdAndCodeSize = 8;
    std::string frame;
    append_big_endian(frame, static_cast<std::uint32_t>(kIdAndCodeSize + text.size()) << 8 | NGHTTP2_GOAWAY);
    frame.append(5, '\0');  // no flags, stream 0
    append_big_endian(frame, static_cast<std::uint32_t>(last_id));
    append_big_endian(frame, static_cast<std::uint32_t>(code));
    return frame.append(text);
}

// nghttp2 does not know this stream, so RST_STREAM is built by hand (RFC 9113 section 6.4).
std::string refusal_frame(std::uint32_t id) {
    constexpr std::uint32_t kCodeSize = 4;
    std::string frame;
    append_big_endian(frame, kCodeSize << 8 | NGHTTP2_RST_STREAM);
    frame += '\0';  // no flags
    append_big_endian(frame, id);
    append_big_endian(frame, NGHTTP2_REFUSED_STREAM);
    return frame;
}

// When memory is short, we announce a small ("narrow") initial stream window to the peer; see InitialWindow
// in receive_window.h. This must be hidden from nghttp2, which would enforce the narrow window as soon as the
// peer acknowledges it. A peer with several threads may still send previously queued DATA after that
// acknowledgment. So we give nghttp2 an empty SETTINGS frame to send, and Session::send() replaces that frame
// with initial_window_frame().
constexpr std::string_view kEmptySettings{"\0\0\0\4\0\0\0\0\0", 9};

// RFC 9113 section 6.5.1 has the format.
std::string initial_window_frame(std::uint32_t bytes) {
    constexpr std::uint32_t kSettingSize = 6;
    std::string frame;
    append_big_endian(frame, kSettingSize << 8 | NGHTTP2_SETTINGS);
    frame.append(5, '\0');  // no flags, stream 0
    frame += {'\0', NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE};
    append_big_endian(frame, bytes);
    return frame;
}
}  // namespace

const char* violation_name(Violation violation) {
    constexpr std::array<const char*, kViolationKinds> kNames = {
        "protocol_error", "resets",           "frame_flood",    "large_head",  "continuations",
        "slow_head",      "unread_responses", "refused_stream", "slow_reader", "no_memory"};
    return kNames[static_cast<std::size_t>(violation)];
}

void Session::Delete::operator()(nghttp2_session* session) const {
    nghttp2_session_del(session);
}

Session::Session(uv::Loop& loop, Side side) : TcpStream(loop), side_(side), session_(new_session()) {}

Session::~Session() {
    require(streams_.empty() && pending_streams_.empty(), "a session ends before its socket closes");
}

void Session::begin() {
    using Setting = nghttp2_settings_entry;
    const std::array<Setting, 3> settings = {
        side_ == Side::kServer ? Setting{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, streams_max_}
                               : Setting{NGHTTP2_SETTINGS_ENABLE_PUSH, 0},
        Setting{NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1},
        Setting{NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE,
                static_cast<std::uint32_t>(head_limits().head_bytes_max)}};
    nghttp2_submit_settings(session_.get(), NGHTTP2_FLAG_NONE, settings.data(), settings.size());
    ++settings_sent_;
    nghttp2_session_set_local_window_size(session_.get(), NGHTTP2_FLAG_NONE, 0, kConnectionWindow);
    begun_ = true;
    begun_at_ = loop().now();
    start_reading();
    send_later();
}

void Session::announce_streams_max(std::uint32_t count) {
    if (streams_max_ == count) return;
    streams_max_ = count;
    if (!begun_) return;

    const nghttp2_settings_entry setting{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, count};
    nghttp2_submit_settings(session_.get(), NGHTTP2_FLAG_NONE, &setting, 1);
    ++settings_sent_;
    send_later();
}

std::uint32_t Session::peer_streams_max() const {
    return nghttp2_session_get_remote_settings(session_.get(), NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS);
}

std::uint32_t Session::peer_head_bytes_max() const {
    return nghttp2_session_get_remote_settings(session_.get(), NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE);
}

bool Session::takes_requests() const {
    return !ended_ && nghttp2_session_check_request_allowed(session_.get()) != 0;
}

// ---- streams ----------------------------------------------------------------------------------------------

void Session::attach(Stream& stream) {
    require(!ended_, "a session that has ended gets no stream");
    stream.wire().state = {};
    stream.wire().state.session = this;
    streams_.push_back(stream);
    ++open_streams_;
}

void Session::mark_pending(Stream& stream) {
    if (stream.wire().state.pending) return;
    stream.wire().state.pending = true;
    pending_streams_.push_back(&stream);
    send_later();
}

void Session::mark_closed(Stream& stream, ErrorCode code) {
    Stream::Wire::State& state = stream.wire().state;
    if (state.id != 0) nghttp2_session_set_stream_user_data(session_.get(), state.id, nullptr);
    if (decoding_ == &stream) decoding_ = nullptr;
    state.closed = true;
    state.code = code;
    if (state.window.growth() != 0) last_window_needed_ = state.window.needed();

    // On the server side, deliver no more input from a stream that did not complete, so that a canceled
    // request is not started. A completed stream still delivers its input: after an early response, the frame
    // that closes the stream carries the last bytes of the request. The client side always delivers, because
    // it wants a partial response.
    const bool completed = code == ErrorCode::kNoError && state.end_sent && state.end_received;
    if (side_ == Side::kServer && !completed) state.muted = true;
    stream.leave_list();
    --open_streams_;
    if (state.window_held) on_window_released();
    mark_pending(stream);
}

void Session::submit_reset(Stream& stream, ErrorCode code) {
    mark_closed(stream, code);
    if (const std::int32_t id = stream.wire().state.id; id != 0)
        nghttp2_submit_rst_stream(session_.get(), NGHTTP2_FLAG_NONE, id, static_cast<std::uint32_t>(code));
}

void Session::open_window(Stream& stream, std::size_t bytes) {
    nghttp2_session_consume_stream(session_.get(), stream.wire().state.id, bytes);
    if (initial_window_.narrow()) refill_narrow_window(stream);
    ReceiveWindow& window = stream.wire().state.window;
    const std::uint32_t useful = window.on_forwarded(bytes, loop().now(), round_trip_);
    const std::uint32_t wanted = initial_window_.allow(loop().now(), window, useful);

    // When the window grows, make it at least as large as the previous stream needed. If the peer sends a
    // series of large messages, this saves one round trip per message.
    if (wanted != window.size()) {
        grow_window(stream, std::max(wanted, last_window_needed_));
        last_window_needed_ = 0;
    }
    count_window(stream);
    send_later();
}

// Grows the stream's receive window to `wanted` bytes, or to less if the memory budget cannot spare that
// much.
void Session::grow_window(Stream& stream, std::uint32_t wanted) {
    Stream::Wire& wire = stream.wire();
    // A step that does not double the window is not worth a frame.
    for (; wanted / 2 >= wire.state.window.size(); wanted /= 2) {
        // Growth up to twice the default window is allowed even while the budget narrows windows. Otherwise a
        // large message would be stuck with a narrow window.
        const std::size_t growth = wanted - wire.state.window.size();
        if (loop().budget().above(Budget::Level::kEviction, growth)) continue;
        if (wanted > 2 * kStreamWindow && loop().budget().narrows_windows(growth)) continue;
        wire.window_charge.set(loop().budget(), wanted - kStreamWindow);
        wire.state.window.grow_to(wanted);
        nghttp2_session_set_local_window_size(session_.get(), NGHTTP2_FLAG_NONE, wire.state.id,
                                              static_cast<std::int32_t>(wanted));

        // A stream window of up to twice the default fits in the connection's initial window. Do not widen
        // the connection's window for it, because that would let a burst of streams send more.
        if (wanted <= 2 * kStreamWindow) return;
        nghttp2_session_set_local_window_size(session_.get(), NGHTTP2_FLAG_NONE, 0,
                                              grown_connection_window(loop().budget()));
        return;
    }
}

void Session::adjust_initial_window() {
    if (!begun_ || ended_ || (held_streams_ == 0 && !initial_window_.narrow())) return;
    const bool changed =
        initial_window_.update(loop().now(), {.held_streams = held_streams_,
                                              .memory_is_short = memory_is_short(),
                                              .settings_acked = settings_acked_ == settings_sent_});
    if (!changed) return;
    nghttp2_submit_settings(session_.get(), NGHTTP2_FLAG_NONE, nullptr, 0);  // see kEmptySettings
    ++settings_sent_;
    for (Stream& stream : streams_) {
        const Stream::Wire::State& state = stream.wire().state;
        if (state.withheld == 0 && !state.end_received) refill_narrow_window(stream);
    }
}

// Sends a WINDOW_UPDATE once half of a narrow window is used. nghttp2 does not know that the window is
// narrow, so it would wait until half of a full-size window is used. The narrow window never lets the peer
// send that much. Call this only if the stream's consumer has taken all received bytes (`withheld` is 0).
void Session::refill_narrow_window(Stream& stream) {
    const std::int32_t id = stream.wire().state.id;
    const std::int32_t used = nghttp2_session_get_stream_effective_recv_data_length(session_.get(), id);
    if (std::cmp_greater_equal(used, InitialWindow::kNarrow / 2))
        nghttp2_submit_window_update(session_.get(), NGHTTP2_FLAG_NONE, id, used);
}

// The budget is charged for a window's growth, because the peer may fill the window at any time.
void Session::count_window(Stream& stream) {
    Stream::Wire& wire = stream.wire();
    std::uint64_t bytes = wire.state.window.growth();
    if (bytes == 0) return;

    // The bytes that have arrived are already counted by the buffer that holds them.
    bytes = wire.state.end_received ? 0 : bytes - std::min<std::uint64_t>(bytes, wire.state.withheld);
    wire.window_charge.set(loop().budget(), bytes);
}

std::size_t Session::send_window(Stream& stream) const {
    const std::int32_t window =
        std::min(nghttp2_session_get_remote_window_size(session_.get()),
                 nghttp2_session_get_stream_remote_window_size(session_.get(), stream.wire().state.id));
    return static_cast<std::size_t>(std::max(window, 0));
}

void Session::submit(Stream& stream) {
    Stream::Wire::State& state = stream.wire().state;
    if (state.output_held) return;
    if (state.blocked && side_ == Side::kServer) {
        // Interleave large responses. By default, nghttp2 prefers the oldest stream and starves the others.
        const nghttp2_extpri in_turns{.urgency = NGHTTP2_EXTPRI_DEFAULT_URGENCY, .inc = 1};
        nghttp2_session_change_extpri_stream_priority(session_.get(), state.id, &in_turns,
                                                      /*ignore_client_signal=*/1);
    }

    using Output = Stream::Wire::State::Output;
    if (state.head == Output::kReady) {
        state.head = Output::kSubmitted;
        submit_head(stream);
        clear_buffer(stream.wire().head_out);
    } else if (state.deferred && (stream.wire().unsent() != 0 || state.end_ready || state.aborting)) {
        state.deferred = false;
        nghttp2_session_resume_data(session_.get(), state.id);
    }
}

void Session::dispatch_pending() {
    if (dispatching_) return;
    dispatching_ = true;
    for (std::size_t i = 0; i < pending_streams_.size(); ++i) {  // the list may grow
        Stream& stream = *pending_streams_[i];
        stream.dispatch_events(trailers_);
        if (!stream.wire().state.closed) submit(stream);
        stream.wire().state.pending = false;
        if (stream.wire().state.closed) stream.dispatch_close();
    }

    pending_streams_.clear();
    dispatching_ = false;

    if (ended_ && !end_notified_) {
        end_notified_ = true;
        on_ended();
    }
}

// ---- the socket -------------------------------------------------------------------------------------------

void Session::on_read(std::string_view data) {
    if (ended_) return;
    suspect_frames_ = 0;
    decoded_bytes_ = 0;
    const auto result = nghttp2_session_mem_recv(
        session_.get(), reinterpret_cast<const std::uint8_t*>(data.data()), data.size());
    if (result == NGHTTP2_ERR_TOO_MANY_CONTINUATIONS) violation_ = Violation::kContinuations;
    const std::size_t queued = nghttp2_session_get_outbound_queue_size(session_.get()) + refused_ids_.size();
    if (result == NGHTTP2_ERR_FLOODED || queued > kQueuedFramesMax + 2 * open_streams_) {
        violation_ = blocked() ? Violation::kUnreadResponses : Violation::kFrameFlood;
    }

    if (violation_) {
        end_with(ErrorCode::kEnhanceYourCalm, violation_);
        return;
    }

    if (result < 0) {
        end_with(ErrorCode::kProtocol, Violation::kProtocol);
        return;
    }

    on_parsed();

    // nghttp2 reveals some errors only when it sends RST_STREAM or GOAWAY. Send the output first, so that a
    // faulty stream is closed before its request can start.
    if (suspect_frames_ != 0 && side_ == Side::kServer) send();
    dispatch_pending();
    if (ended_) return;
    send_later();
    on_events_dispatched();
}

void Session::flush() {
    if (dispatching_) return;
    dispatch_pending();

    // Announce narrow windows before giving the peer credit to send more.
    adjust_initial_window();
    if (data_since_flush_ != 0)
        nghttp2_session_consume_connection(session_.get(), std::exchange(data_since_flush_, 0));
    send();

    // Any frames that this call submits are sent in another pass at the end of this turn.
    dispatch_pending();
    if (ended_) return;
    dispatching_ = true;
    on_flushed();
    dispatching_ = false;
    if (ended_) {
        dispatch_pending();
        return;
    }
    on_events_dispatched();
}

void Session::send() {
    if (!begun_ || ended_) return;
    while (!blocked()) {
        const std::uint8_t* bytes = nullptr;
        const auto size = nghttp2_session_mem_send(session_.get(), &bytes);
        if (size < 0) {
            end_with(ErrorCode::kInternal);
            return;
        }
        if (size == 0) {
            // Write the refusals only once nghttp2 has nothing left to send. At any other time they could
            // interrupt a header block.
            for (const std::uint32_t id : std::exchange(refused_ids_, {}))
                write_copy(refusal_frame(id));
            break;
        }
        const std::string_view frame(reinterpret_cast<const char*>(bytes), static_cast<std::size_t>(size));
        if (frame == kEmptySettings) {
            write_copy(initial_window_frame(initial_window_.size()));
        } else if (!literals_.empty() && frame[3] == NGHTTP2_HEADERS) {
            write_request_head(frame);
        } else {
            write_copy(frame);
        }
    }

    loop().flush();  // writes point into stream buffers
    unflushed_ = 0;
    flushed_lately_ = true;
    if (!quiet_timer_.scheduled()) loop().schedule(quiet_timer_, kQuietInterval);
    if (violation_ == Violation::kResets) {
        end_with(ErrorCode::kEnhanceYourCalm, violation_);
        return;
    }
    if (nghttp2_session_want_read(session_.get()) == 0 && nghttp2_session_want_write(session_.get()) == 0)
        end();
}

void Session::release_memory_if_quiet() {
    if (flushed_lately_) {
        flushed_lately_ = false;
        loop().schedule(quiet_timer_, kQuietInterval);
        return;
    }
    // Otherwise a frame may be waiting in the buffer. send() restarts the timer when that frame leaves.
    if (!blocked() && nghttp2_session_want_write(session_.get()) == 0) memory_.release_pages();
}

// Writes a HEADERS frame, and adds the fields that nghttp2 was not given. RFC 9113 section 4.1 has the
// format.
void Session::write_request_head(std::string_view frame) {
    constexpr std::size_t kHeadSize = 9;
    std::uint32_t id = 0;
    for (const char byte : frame.substr(5, sizeof id))
        id = id << 8 | static_cast<std::uint8_t>(byte);
    const auto literals = literals_.extract(static_cast<std::int32_t>(id));
    if (!literals) {
        write_copy(frame);
        return;
    }

    require((frame[4] & NGHTTP2_FLAG_END_HEADERS) != 0, "a head with literals fits in one frame");
    const std::size_t length = frame.size() - kHeadSize + literals.mapped().size();
    std::string length_and_type;
    append_big_endian(length_and_type, static_cast<std::uint32_t>(length) << 8 | NGHTTP2_HEADERS);
    write_copy(length_and_type);
    write_copy(frame.substr(length_and_type.size()));
    write_copy(literals.mapped());
}

void Session::send_ping() {
    nghttp2_submit_ping(session_.get(), NGHTTP2_FLAG_NONE, nullptr);
    ping_acked_ = false;
    send_later();
}

// ---- ends -------------------------------------------------------------------------------------------------

void Session::announce_goaway() {
    nghttp2_submit_shutdown_notice(session_.get());
    // A PING must follow this GOAWAY, but nghttp2 would send a PING that is submitted now ahead of it. So
    // Callbacks::on_frame_sent submits the PING.
    ping_acked_ = false;
    send_later();
}

void Session::send_goaway() {
    nghttp2_submit_goaway(session_.get(), NGHTTP2_FLAG_NONE,
                          nghttp2_session_get_last_proc_stream_id(session_.get()), NGHTTP2_NO_ERROR, nullptr,
                          0);
    send_later();
}

void Session::end_with(ErrorCode code, std::optional<Violation> violation) {
    if (ended_) return;
    violation_ = violation;
    if (begun_) {
        write_copy(goaway_frame(nghttp2_session_get_last_proc_stream_id(session_.get()), code,
                                violation ? violation_name(*violation) : ""));
        loop().flush();
    }
    end();
}

void Session::end() {
    if (ended_) return;
    ended_ = true;
    while (Stream* const stream = streams_.front())
        mark_closed(*stream, ErrorCode::kCancel);
    dispatch_pending();
}

}  // namespace outrider::http2
