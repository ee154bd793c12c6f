#include "base/http2/server_stream.h"

#include "base/check.h"
#include "base/http2/server_connection.h"

namespace outrider::http2 {

namespace {
constexpr std::size_t kPooledHeadMax = 4096;
// If a response ends before its request, END_STREAM is held back (see end_early()) until the client has sent
// nothing for this long.
constexpr Duration kHeldEndSilence = std::chrono::seconds(1);
// HAProxy drops a response if the stream's reset arrives before it has forwarded that response.
constexpr Duration kResetGrace = std::chrono::milliseconds(250);

// The parser follows HTTP/1.1, in which a request with a Content-Length can have no trailers.
void restore_announced_trailers(http::RequestHead& head) {
    if (head.framing == http::Framing::kNone) head.framing = http::Framing::kChunked;
    for (http::FieldRef& field : head.all())
        field.dropped &= field.id != http::FieldId::kTrailer;
}
}  // namespace

void ServerStream::open(ServerConnection& connection, std::uint32_t number) {
    connection_ = &connection;
    state_ = {};
    state_.number = number;
    body_rate_.suspend();
    reader_rate_.suspend();
    began_ = connection.loop().now();
    response_bytes_ = 0;
    request_bytes_ = 0;
    status_ = 0;
    response_started_ = false;
    response_finished_ = false;
}

std::string_view ServerStream::peer_ip() const {
    return connection_->peer_ip();
}

const uv::TcpStream& ServerStream::transport() const {
    return *connection_;
}

// A finished stream holds no slot, because a client that has its response may open the next stream
// immediately and must not be refused.
Ref<RefCounted> ServerStream::hold_stream_slot() {
    return response_finished_ ? Ref<RefCounted>() : connection_->hold_stream_slot();
}

// Calls f(handler), and closes the handler if its response is finished. Only the outermost call closes, so a
// handler that finishes inside a callback lives until that callback returns.
template <typename F>
void ServerStream::call_handler(F&& f) {
    if (handler_ == nullptr) return;
    const bool nested = std::exchange(state_.in_callback, true);
    f(*handler_);
    state_.in_callback = nested;
    if (!response_finished_ || nested) return;
    std::exchange(handler_, nullptr)->on_closed();
    storage_.clear_if_larger_than(kPooledHeadMax);
    state_.field_bytes = 0;
}

// ---- the request ------------------------------------------------------------------------------------------

void ServerStream::on_stream_head(FieldBlock& head, bool more) {
    ServerHandler& owner = connection_->owner();
    Budget& budget = connection_->loop().budget();

    // accept_stream() has checked the budget already. Since then, earlier streams of the same read have
    // started and taken memory and sockets, so the check is repeated.
    if (connection_->open_streams() > 1 && !connection_->admits_parallel_stream()) {
        budget.record_shortage(began_);
        owner.on_violation(Violation::kRefusedStream);
        reset(ErrorCode::kRefusedStream);
        return;
    }

    const http::ParserLimits& limits = owner.limits()->parser;
    std::optional<BadHead> bad =
        head.to_request(more, limits, owner.limits()->any_grpc_authority, owner.scratch());

    // Headers count against the memory budget, because HPACK lets a client send large headers in a few bytes.
    if (!bad) state_.field_bytes = owner.scratch().request.bytes_size;

    // For a stream with a body, charge http::kStreamBytes as buffered bytes rather than as fixed bytes.
    // HTTP/2 receive windows shrink once the buffered bytes pass a threshold (Budget::narrows_windows()). If
    // these streams counted as fixed bytes, a burst of uploads would reach that threshold later.
    fixed_charge_.set(budget, more ? 0 : http::kStreamBytes);
    count_memory(/*output_bytes=*/0);
    request_ = bad ? http::RequestHead() : owner.scratch().request;
    request_.http2 = true;
    storage_.keep(request_);
    head.clear();
    if (more && request_.has_trailer_field) restore_announced_trailers(request_);
    request_complete_ = request_.framing == http::Framing::kNone;
    state_.receiving = !request_complete_;
    state_.awaits_continue = request_.expects_continue;
    state_.body_bytes_max = limits.body_bytes_max;
    if (state_.receiving) connection_->watch(watched_);
    handler_ = &owner.new_handler(*connection_, *this);
    if (!bad) {
        call_handler([](http::RequestHandler& handler) { handler.on_request(); });
        return;
    }
    if (bad->status == 431) owner.on_violation(Violation::kLargeHead);
    reject(bad->status, bad->reason);
}

void ServerStream::on_stream_body(std::span<const std::string_view> slices, std::size_t bytes) {
    if (state_.linger) state_.linger->on_input(connection_->loop().now(), bytes);
    state_.awaits_continue = false;
    if (wire().state.output_held) {
        state_.drain_bytes -= std::min(state_.drain_bytes, bytes);
        if (state_.drain_bytes == 0) release_refusal();
    }
    if (!state_.receiving) return;
    request_bytes_ += bytes;
    if (state_.end_held_since) state_.end_held_since = connection_->loop().now();
    if (state_.body_bytes_max != 0 && request_bytes_ > state_.body_bytes_max) {
        reject(413, "body larger than the limit");
        return;
    }

    // A paused upload is waiting for the service, so it is not normally evicted. Evict it here if memory is
    // short and its client has sent more than the reduced window (InitialWindow::kNarrow) would allow.
    if (window_held() && withheld_bytes() > InitialWindow::kNarrow &&
        connection_->loop().budget().above(Budget::Level::kNearlyFull)) {
        connection_->loop().budget().record_shortage(connection_->loop().now());
        evict();
        return;
    }
    connection_->watch(watched_);
    call_handler([&](http::RequestHandler& handler) { handler.on_request_body(slices); });
}

void ServerStream::on_stream_end(std::span<const http::Field> trailers) {
    if (wire().state.output_held) release_refusal();
    if (!state_.receiving) return;
    state_.receiving = false;
    request_complete_ = true;
    for (const http::Field& f : trailers)
        state_.field_bytes += f.name.size() + f.value.size();
    if (!trailers.empty()) {
        count_memory(unsent_bytes());
        // Check the budget, because HPACK lets a client send large trailers on every open stream in only a
        // few bytes.
        if (connection_->loop().budget().above(Budget::Level::kFull)) {
            abort_with(http::AbortReason::kBodyTimeout);
        }
    }
    if (wire().state.muted) return;

    if (state_.end_held_since) {
        state_.end_held_since.reset();
        send_end({});
    }
    call_handler([&](http::RequestHandler& handler) { handler.on_request_end(trailers); });
}

void ServerStream::read_disable_request() {
    if (!state_.receiving) return;
    hold_window();
    body_rate_.suspend();
}

void ServerStream::read_enable_request() {
    if (!window_held()) return;
    if (state_.end_held_since) state_.end_held_since = connection_->loop().now();
    release_window();
    connection_->watch(watched_);
}

void ServerStream::disable_body_timeouts(http::DisabledTimeouts disabled) {
    state_.disabled = disabled;
}

void ServerStream::reject(int status, const char* reason) {
    state_.receiving = false;
    call_handler([&](http::RequestHandler& handler) { handler.on_bad_request(status, reason); });
}

// ---- the response -----------------------------------------------------------------------------------------

http::HeadWriter ServerStream::begin_status(int status, std::size_t fields_bound) {
    constexpr std::size_t kStatusAndLengthMax = 96;
    http::HeadWriter head = begin_fields(fields_bound + kStatusAndLengthMax);
    head.text(":status: ");
    head.number(static_cast<std::uint64_t>(status));
    head.text("\r\n");
    return head;
}

void ServerStream::send_informational(const http::ResponseHead& head) {
    if (response_started_) return;
    if (head.status == 100 && state_.awaits_continue) {
        state_.awaits_continue = false;
        connection_->watch(watched_);
    }

    http::HeadWriter out = begin_status(head.status, http::HeadWriter::bound(head));
    out.fields(head);
    send_interim(out);
}

http::HeadWriter ServerStream::begin_head(int status, std::string_view, http::Framing body,
                                          std::size_t fields_bound) {
    require(!response_started_, "a response starts once");
    response_started_ = true;
    status_ = status;
    state_.output_since = connection_->loop().now();
    state_.bodiless = body == http::Framing::kNone || request_.method == http::Method::kHead ||
                      status == 204 || status == 304;

    // If the request is complete, end any pause here. Handlers do not resume a complete request, so the
    // stream would otherwise count as paused indefinitely.
    if (request_complete_) read_enable_request();
    return begin_status(status, fields_bound);
}

void ServerStream::end_head(http::HeadWriter& head, http::Framing body, std::uint64_t length) {
    // Omit Content-Length while the upload continues. curl 7 stops reading frames at the announced length, so
    // its upload would never receive another window update.
    const bool hides_length = state_.keeps_receiving && !state_.bodiless;
    if (body == http::Framing::kLength && status_ != 204 && status_ != 304 && !hides_length) {
        head.text("content-length: ");
        head.number(length);
        head.text("\r\n");
    }
    send_head(head, state_.bodiless && !state_.keeps_receiving);
}

void ServerStream::write_body(std::span<const std::string_view> slices, bool) {
    if (state_.bodiless || response_finished_) return;
    if (unsent_bytes() == 0) {
        reader_rate_.suspend();
        state_.output_since = connection_->loop().now();
    }
    response_bytes_ += send_body(slices);
    if (send_blocked()) count_memory(wire().body_out.size());
    connection_->watch(watched_);
}

void ServerStream::on_stream_drained() {
    state_.blocked_notified = false;
    call_handler([](http::RequestHandler& handler) { handler.on_response_drained(); });
}

void ServerStream::finish(std::span<const http::Field> trailers) {
    require(response_started_ && !response_finished_, "a response ends once, after it began");
    send_end(trailers);
    wire().state.output_held = state_.drain_bytes != 0 && !wire().state.end_received &&
                               !state_.awaits_continue && wire().state.head == Wire::State::Output::kReady;
    if (wire().state.output_held) state_.linger.emplace(connection_->loop().now());
    end_response();
}

void ServerStream::release_refusal() {
    wire().state.output_held = false;
    state_.linger.reset();
    connection_->mark_pending(*this);
    connection_->watch(watched_);
}

bool ServerStream::keep_receiving() {
    state_.keeps_receiving = state_.receiving && !state_.awaits_continue;
    return state_.keeps_receiving;
}

// Delays END_STREAM while the client is still sending. Many clients stop their upload when they see that
// flag, and curl 7 then hangs.
void ServerStream::end_early(std::span<const http::Field> trailers) {
    if (!state_.receiving || !trailers.empty()) {
        send_end(trailers);
        return;
    }
    state_.end_held_since = connection_->loop().now();
    connection_->watch(watched_);
}

void ServerStream::abort() {
    send_abort();
    end_response();
}

void ServerStream::close_after() {
    connection_->drain();
}

void ServerStream::end_response() {
    response_finished_ = true;
    state_.end_held_since.reset();

    // Discard the rest of the request, but keep the window open, because some clients read the response only
    // after they have finished writing.
    state_.receiving = false;
    release_window();
    connection_->watch(watched_);
    // The empty call closes the handler, unless one of the handler's callbacks is still running.
    call_handler([](http::RequestHandler&) {});
}

// ---- ends -------------------------------------------------------------------------------------------------

void ServerStream::abort_with(http::AbortReason reason) {
    state_.aborted = reason;
    reset(ErrorCode::kCancel);
}

void ServerStream::on_stream_closed(ErrorCode) {
    http::RequestHandler* const handler = std::exchange(handler_, nullptr);
    if (handler != nullptr) {
        handler->on_aborted(state_.aborted.value_or(connection_->abort_reason()));
        handler->on_closed();
    }

    watched_.leave_list();
    fixed_charge_.clear();
    charge_.clear();
    storage_.clear_if_larger_than(kPooledHeadMax);
    connection_->release(*this);
}

// ---- bounds -----------------------------------------------------------------------------------------------

Instant ServerStream::check(Instant now) {
    watched_.leave_list();
    if (stream_closed()) return Instant::max();

    if (wire().state.output_held) return check_held_refusal(now);

    // An evicted stream's memory has already been given to other requests. If its 503 response has not been
    // sent completely, reset the stream instead of waiting for the flow-control window to open.
    if (state_.evicted && !end_sent()) {
        reset(ErrorCode::kCancel);
        return Instant::max();
    }
    if (!state_.evicted) count_memory(shrink_output());
    if (end_sent() && response_finished_) return check_linger(now);
    if (send_blocked() && !state_.blocked_notified) {
        state_.blocked_notified = true;
        call_handler([](http::RequestHandler& handler) { handler.on_response_blocked(); });
    }
    const Instant body = check_body(now);
    return std::min({body, check_reader(now), check_held_end(now)});
}

Instant ServerStream::check_held_refusal(Instant now) {
    const Instant end =
        state_.linger->deadline(connection_->rate_rule(&http::ServerLimits::body_rate_min).rate_min);
    if (now < end) return end;
    release_refusal();
    return Instant::max();
}

// Sends the END_STREAM that end_early() has held back, once the client has stopped uploading. The client may
// be waiting for that flag. If we have paused the upload ourselves, allow a longer silence before sending the
// flag.
Instant ServerStream::check_held_end(Instant now) {
    if (!state_.end_held_since) return Instant::max();
    const Instant due = *state_.end_held_since + (window_held() ? http::Linger::kMax : kHeldEndSilence);
    if (now < due) return due;
    state_.end_held_since.reset();
    send_end({});
    return Instant::max();
}

void ServerStream::count_memory(std::size_t output_bytes) {
    const std::size_t bytes = http::kStreamBytes + http::large_head_bytes(state_.field_bytes) + output_bytes;
    charge_.set(connection_->loop().budget(), bytes - fixed_charge_.bytes());
}

std::optional<http::EvictionCandidate> ServerStream::eviction_candidate(Instant now) {
    if (!wire().state.head_dispatched) return std::nullopt;
    const http::RequestHandler::Holding held = holding();
    const std::size_t counted = std::max(fixed_charge_.bytes() + charge_.bytes(), http::kStreamBytes);
    http::EvictionCandidate candidate{.connection = connection_,
                                      .stream = id(),
                                      .fixed_bytes = http::kStreamBytes + wire().window_charge.bytes(),
                                      .buffered_bytes = counted - http::kStreamBytes + held.bytes};

    const bool has_output = unsent_bytes() != 0 || response_finished_;
    if (has_output && (connection_->blocked() || !connection_->window_is_open(*this))) {
        candidate.waited = now - state_.output_since;
        // A blocked stream pauses its upstream, whose socket soon buffers at least one more read. Count that
        // too.
        if (send_blocked() && !response_finished_) candidate.buffered_bytes += uv::TcpStream::kRead;
        return candidate;
    }

    // Also count response bytes that still wait in the upstream's socket, if they exceed what the client can
    // accept. A busy worker reads such responses more slowly than upstreams send them, so their streams must
    // be evictable before the bytes have been read.
    const std::size_t deliverable_bytes = connection_->blocked() ? 0 : connection_->send_window(*this);
    candidate.has_unread_input = held.unread_response_bytes > deliverable_bytes;
    if (candidate.has_unread_input) candidate.buffered_bytes += held.unread_response_bytes;

    const bool awaits_body = state_.receiving && !window_held() && !state_.awaits_continue;
    if (!awaits_body && !held.waits_for_memory)
        return candidate.has_unread_input ? std::optional(candidate) : std::nullopt;
    candidate.waited = now - began_;
    if (state_.disabled.request_idle && held.bytes == 0)
        candidate.waited = std::min(candidate.waited, http::kSilentStreamWait);
    return candidate;
}

void ServerStream::evict() {
    connection_->owner().on_violation(Violation::kNoMemory);
    if (response_started_ || !state_.receiving) {
        abort_with(http::AbortReason::kReadTimeout);
        return;
    }
    reject(503, http::kEvictedReason);
    if (wire().state.output_held) return;
    state_.evicted = true;

    // Release the memory now. check() ends the stream later.
    fixed_charge_.clear();
    charge_.clear();
}

Instant ServerStream::check_body(Instant now) {
    const http::DisabledTimeouts disabled = state_.disabled;
    if (!state_.receiving || window_held() || state_.awaits_continue ||
        (disabled.request_idle && disabled.request_rate))
        return Instant::max();
    RateMonitor::Rule rule = connection_->rate_rule(&http::ServerLimits::body_rate_min);
    rule.idle_max = connection_->owner().limits()->pause_max(blocks_other_requests());
    if (disabled.request_idle) rule.idle_max.reset();
    if (disabled.request_rate) rule.rate_min = 0;
    if (const auto next = body_rate_.check(now, request_bytes_, rule)) return *next;
    if (response_started_) {
        abort_with(http::AbortReason::kBodyTimeout);
    } else {
        reject(408, "the request body arrived too slowly");
    }
    return Instant::max();
}

bool ServerStream::may_stall(Instant now) const {
    return state_.disabled.response_idle && !connection_->loop().budget().in_shortage(now);
}

Instant ServerStream::check_reader(Instant now) {
    // Even the end of the body has to wait for the flow-control window.
    const bool waits = !stream_closed() && (unsent_bytes() != 0 || response_finished_);

    // If the window is open, only the socket holds the stream back. ServerConnection::check_socket() then
    // measures the rate of the whole connection.
    if (!waits || connection_->window_is_open(*this)) reader_rate_.suspend();
    if (!waits) return Instant::max();
    RateMonitor::Rule rule = connection_->rate_rule(&http::ServerLimits::read_rate_min);
    rule.idle_max = connection_->owner().limits()->pause_max(blocks_other_requests());
    if (state_.disabled.response_idle) rule.idle_max.reset();
    if (may_stall(now)) rule.rate_min = 0;
    if (const auto next = reader_rate_.check(now, payload_sent(), rule)) return *next;
    connection_->owner().on_violation(Violation::kSlowReader);
    abort_with(http::AbortReason::kReadTimeout);
    return Instant::max();
}

// Resets a stream whose response has ended before its request. RFC 9113 section 8.1 allows an immediate
// reset, but curl, Java and Node then drop the response, so the reset is normally delayed. It is immediate if
// the client waits for 100 Continue, and so has no upload to finish. It follows after kResetGrace if the
// stream's memory is needed, or if the stream is a gRPC call, which is over once its status has been sent.
Instant ServerStream::check_linger(Instant now) {
    if (!state_.linger) state_.linger.emplace(now);
    const bool full = state_.evicted || connection_->loop().budget().above(Budget::Level::kEviction);
    const Instant end =
        full || wire().state.grpc
            ? state_.linger->began() + kResetGrace
            : state_.linger->deadline(connection_->rate_rule(&http::ServerLimits::body_rate_min).rate_min);
    if (now < end && !state_.awaits_continue) return end;
    reset(ErrorCode::kNoError);
    return Instant::max();
}

}  // namespace outrider::http2
