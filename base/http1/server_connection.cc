#include "base/http1/server_connection.h"

#include <algorithm>

#include "base/log.h"
#include "base/uv/proxy_protocol.h"

namespace outrider::http {

namespace {
using namespace std::chrono_literals;

// Reading stops when this much input waits to be parsed.
constexpr std::size_t kPendingMax = 32 * 1024;

// No further pipelined request starts while more than this many response bytes are buffered.
constexpr std::size_t kHeldMax = 64 * 1024;

constexpr Duration kTlsWarningInterval = 10s;
}  // namespace

ServerConnection::ServerConnection(uv::Loop& loop, ServerHandler& handler, ParserScratch& scratch)
    : TcpStream(loop),
      handler_(handler),
      limits_(handler.limits()),
      parser_(Http1Parser::Side::kRequest, limits_->parser, scratch) {
    defer_small_writes();
}

// Adopts the owner's newest limits, but only between requests.
void ServerConnection::renew_limits() {
    const auto& newest = handler_.limits();
    if (limits_ == newest || front_ != nullptr || !parser_.idle()) return;
    limits_ = newest;
    parser_.use(limits_->parser);
}

Result<void> ServerConnection::start(int fd) {
    if (auto adopted = adopt(fd); !adopted) return adopted;
    fix_receive_buffer_if_near();
    secure(limits_->tls);
    fixed_charge_.set(loop().budget(),
                      kConnectionBytes + (limits_->tls.mode != tls::Mode::kOff ? kTlsBytes : 0));
    peer_ip_ = peer().ip();
    phase_began_ = loop().now();
    start_reading();
    schedule_deadline_check();
    return {};
}

// ---- input ------------------------------------------------------------------------------------------------

void ServerConnection::on_read(std::string_view data) {
    // During a lingering close (base/http/linger.h), input postpones the deadline. The exception is a
    // connection that was refused before the client had sent a byte. Such a connection may exceed the
    // listener's connection limit, so it must close soon.
    if (state_ == State::kLingering && version_ != Version::kUndecided)
        linger_.on_input(loop().now(), data.size());
    if (state_ != State::kOpen) return;  // input is discarded
    renew_limits();

    const bool is_first_input = !has_had_request_ && input_ != Input::kHead;
    if (is_first_input && data.front() == tls::kHandshakeRecord && !secured()) {
        if (!limits_->tls.key_rings.empty() && version_ == Version::kUndecided && preface_seen_ == 0) {
            accept_key_handshake(data);
            return;
        }
        if (limits_->tls.identity) warn_of_tls();
    }
    if (is_first_input) uv::warn_of_proxy_protocol(*this, data);
    if (version_ == Version::kUndecided && try_switch_to_http2(data)) [[unlikely]]
        return;
    if (input_ == Input::kTunnel) {
        if (front_->response_finished_) phase_began_ = loop().now();
        front_->request_bytes_ += data.size();
        front_->handler_->on_request_body({&data, 1});
        return;
    }

    if (pending_) {
        buffer_input(data);
        process_pending();
    } else {
        process(data);
    }
    if (!closing()) schedule_deadline_check();
}

// Serves a client that has a pre-shared key, on a port that is otherwise for plain text. TLS is set up only
// now, so that it costs the port's other clients neither time nor memory.
void ServerConnection::accept_key_handshake(std::string_view hello) {
    tls::Options options = limits_->tls;
    options.mode = tls::Mode::kSecret;
    fixed_charge_.set(loop().budget(), kConnectionBytes + kTlsBytes);
    secure_from(hello, options);
}

// Logs that a client has begun a TLS handshake on a plain-text port. The parser rejects those bytes with a
// 400 that a TLS client cannot read, so only the log can explain the failure.
void ServerConnection::warn_of_tls() {
    thread_local Instant quiet_until{};
    if (loop().now() >= quiet_until) {
        quiet_until = loop().now() + kTlsWarningInterval;
        log_warning(
            "closed the connection from {}: the client uses TLS, but {} expects plain text (tls = \"off\")",
            peer_ip_, local().text());
    }
}

// If ALPN has selected a protocol, that protocol is used. Otherwise the client's first bytes decide (RFC 9113
// sections 3.2 and 3.3). While those bytes could still be the start of HTTP/2's preface, this function
// returns false, so that the HTTP/1 parser reads them too.
bool ServerConnection::try_switch_to_http2(std::string_view data) {
    constexpr std::string_view kPreface = "PRI * HTTP/2.0";
    const std::string_view missing = kPreface.substr(preface_seen_);
    const bool undecided = protocol() == tls::Protocol::kNone;
    if (undecided && data.size() < missing.size() && missing.starts_with(data)) {
        preface_seen_ = static_cast<std::uint8_t>(preface_seen_ + data.size());
        return false;
    }

    version_ = Version::kHttp1;

    // ALPN's choice holds even if a reload has since disabled HTTP/2.
    const bool is_http2 =
        undecided ? limits_->http2 && data.starts_with(missing) : protocol() == tls::Protocol::kHttp2;
    if (!is_http2) return false;

    AcceptedConnection* const next = handler_.switch_to_http2(*this, kPreface.substr(0, preface_seen_), data);
    if (next == nullptr) return false;
    version_ = Version::kHttp2;
    close();
    if (draining_) next->drain();
    return true;
}

std::size_t ServerConnection::large_read_limit() {
    return delivers_body() && back_ != nullptr ? back_->handler_->request_capacity() : kRead;
}

uv::TcpStream::SpliceOffer ServerConnection::splice_offer() {
    const std::uint64_t bytes = parser_.skippable_bytes();
    if (bytes == 0 || state_ != State::kOpen || input_ != Input::kBody || back_ == nullptr) return {};
    if (pending_) return {};  // would be overtaken
    return {.sink = back_->handler_->request_splice_sink(), .bytes = bytes};
}

void ServerConnection::on_spliced_out(std::size_t bytes) {
    count_body(bytes);
    back_->handler_->on_request_spliced();
    if (parser_.skip_body(bytes)) process({});
    if (!closing()) schedule_deadline_check();
}

void ServerConnection::count_body(std::size_t bytes) {
    back_->request_bytes_ += bytes;
    body_received_ += bytes;
    awaits_continue_ = false;
    progress_at_ = loop().now();
}

bool ServerConnection::must_pause_parsing() const {
    if (waits_to_start_) return true;
    if (input_ == Input::kBody) return false;

    // The bytes after an upgrade request are either tunnel data or another request, depending on the
    // response. So wait for that response (RFC 9110 section 7.8).
    const bool upgrade_is_undecided =
        back_ != nullptr && back_->request_.upgrade && input_ != Input::kTunnel && !back_->response_finished_;
    if (upgrade_is_undecided) return true;

    // A client that sends requests without reading must not make us buffer its responses.
    return blocked() || !has_room_for_request();
}

// Limits pipelining, so that a client that never reads its responses costs little more than any other client.
bool ServerConnection::has_room_for_request() const {
    return stream_count_ < std::min(limits_->pipelined_first + prompt_responses_, limits_->pipelined_max);
}

// Returns true if the parser is between two requests, and the next request must wait for the loop's next turn
// because this connection has used up its share of time (base/uv/fair_share.h).
bool ServerConnection::must_postpone_request() {
    return parser_.blank() && request_turn_ == loop().turn() && !has_time_left();
}

// Parses `input`, and calls the handlers. Input that cannot be parsed yet is buffered.
void ServerConnection::process(std::string_view input) {
    parsing_ = Parsing::kAtEndOfInput;
    for (;;) {
        if (closing() || state_ != State::kOpen) break;
        if (input_ == Input::kTunnel && front_ != nullptr) {  // upgraded while input was waiting
            if (!input.empty()) front_->handler_->on_request_body({&input, 1});
            break;
        }
        if (must_pause_parsing()) {
            buffer_input(input);
            break;
        }
        if (!input.empty() && must_postpone_request()) {
            buffer_input(input);
            postpone();
            break;
        }
        const Step step = parser_.step(input);
        input.remove_prefix(step.consumed);
        parsing_ = input.empty() ? Parsing::kAtEndOfInput : Parsing::kBeforeMoreInput;
        const bool more = handle_step(step);
        advance_queue();
        if (!more) break;
    }

    parsing_ = Parsing::kInactive;
    count_input();
    if (closing()) return;
    advance_queue();
    tunnel_input_ended();
    if (!closing() && state_ != State::kLingering) update_reading();
}

bool ServerConnection::handle_step(const Step& step) {
    switch (step.kind) {
        case Step::Kind::kNeedMore:
            if (parser_.in_head() && !parser_.blank() && input_ != Input::kHead) {
                input_ = Input::kHead;
                phase_began_ = loop().now();
            }
            if (input_ == Input::kBody && step.consumed != 0) {
                back_->request_bytes_ += step.consumed;
                awaits_continue_ = false;  // a chunk's size line began
            }
            return false;
        case Step::Kind::kHead:
            if (peer_expired()) [[unlikely]] {
                stop_taking_requests();
                if (input_ == Input::kHead) input_ = Input::kBetweenRequests;
                return false;
            }
            begin_stream();
            return true;
        case Step::Kind::kBody: {
            if (back_ == nullptr || input_ != Input::kBody) return true;
            count_body(step.consumed);
            back_->handler_->on_request_body(parser_.body());
            return true;
        }
        case Step::Kind::kEnd: {
            if (input_ == Input::kBody) {
                input_ = Input::kBetweenRequests;
                body_read_disabled_ = false;
                window_ = RateWindow::kNone;
                Http1ServerStream& stream = *back_;
                stream.request_complete_ = true;
                stream.handler_->on_request_end(parser_.trailers());
            }
            parser_.reset();
            return true;
        }
        case Step::Kind::kError:
            reject(status_for(parser_.error()), parser_.error_reason());
            return false;
    }
    return false;
}

// Appends a stream to the queue.
Http1ServerStream& ServerConnection::add_stream() {
    Http1ServerStream* const stream = handler_.streams_.take([] { return new Http1ServerStream; });
    stream->connection_ = this;
    stream->began_ = loop().now();
    if (front_ == nullptr) {
        front_ = stream;
        stream->is_front_ = true;
    } else {
        back_->next_ = stream;
    }

    back_ = stream;
    ++stream_count_;
    return *stream;
}

// Closes the handler of a stream that has left the queue, and returns the stream to its pool.
void ServerConnection::release(Http1ServerStream& stream) {
    --stream_count_;
    stream.handler_->on_closed();
    stream.recycle();
    handler_.streams_.give(&stream);
}

void ServerConnection::begin_stream() {
    has_had_request_ = true;
    request_turn_ = loop().turn();
    Http1ServerStream& stream = add_stream();
    stream.request_ = parser_.request();
    stream.storage_.keep(stream.request_);
    stream.keep_alive_ = stream.request_.keep_alive;
    stream.request_complete_ = stream.request_.framing == Framing::kNone;
    input_ = stream.request_complete_ ? Input::kBetweenRequests : Input::kBody;
    body_timeouts_disabled_ = false;
    awaits_continue_ = input_ == Input::kBody && stream.request_.expects_continue;
    body_read_disabled_ = false;
    window_ = RateWindow::kNone;
    stream.handler_ = &handler_.new_handler(*this, stream);
    stream.fixed_charge_.set(loop().budget(), kStreamBytes);
    stream.count_memory();
    if (may_start(stream)) {
        stream.started_ = true;
        stream.handler_->on_request();
    } else {
        waits_to_start_ = true;
    }
}

bool ServerConnection::may_start(const Http1ServerStream& stream) {
    if (&stream == front_) return true;
    if (serial) return false;

    // Requests run in parallel only if all are safe (RFC 9112 section 9.3.2) and none is an upgrade.
    std::size_t held = 0;
    for (const Http1ServerStream* other = front_; other != nullptr; other = other->next_) {
        held += other->held_.size();
        if (held > kHeldMax) return false;
        if (!is_safe(other->request_.method) || other->request_.upgrade) return false;
        if (!other->keep_alive_ && other != &stream) return false;
    }

    // When memory is short, the request waits until an earlier response has finished. Unlike HTTP/2, HTTP/1.1
    // has no way to refuse just one stream.
    if (loop().budget().admits_parallel_request()) return true;
    loop().budget().record_shortage(loop().now());
    return false;
}

void ServerConnection::disable_body_timeouts(const Http1ServerStream& stream) {
    if (&stream != back_ || input_ != Input::kBody) return;
    body_timeouts_disabled_ = true;
    window_ = RateWindow::kNone;
    schedule_deadline_check();
}

// The client was waiting for 100 Continue before sending its body, so the body timeouts start now.
void ServerConnection::continue_sent(const Http1ServerStream& stream) {
    if (&stream != back_ || !awaits_continue_) return;
    awaits_continue_ = false;
    window_ = RateWindow::kNone;
    schedule_deadline_check();
}

void ServerConnection::start_waiting_request() {
    if (!waits_to_start_ || back_ == nullptr || !may_start(*back_)) return;
    waits_to_start_ = false;
    window_ = RateWindow::kNone;  // the body's timing starts now
    back_->started_ = true;
    back_->handler_->on_request();
}

void ServerConnection::buffer_input(std::string_view input) {
    if (input.empty()) return;
    if (!pending_) pending_ = std::make_unique<std::string>();
    pending_->append(input);
}

void ServerConnection::process_pending() {
    if (!pending_ || parsing_ != Parsing::kInactive || closing()) return;
    const std::unique_ptr<std::string> input = std::move(pending_);
    process(*input);
    loop().flush();  // writes may point into `input`
}

void ServerConnection::update_reading() {
    const bool body_paused = body_read_disabled_ && delivers_body();
    const bool has_room = !pending_ || pending_->size() < kPendingMax;
    if (!fin_received_ && !body_paused && has_room) {
        start_reading();
    } else if (reading()) {
        stop_reading();
        disconnect_checked_at_ = loop().now();
    }
}

void ServerConnection::read_disable_body(Http1ServerStream& stream) {
    if (&stream != back_ || body_read_disabled_ || !delivers_body()) return;
    body_read_disabled_ = true;
    window_ = RateWindow::kNone;
    update_reading();
    if (parsing_ == Parsing::kInactive) schedule_deadline_check();
}

void ServerConnection::read_enable_body(Http1ServerStream& stream) {
    if (&stream != back_ || !body_read_disabled_) return;
    body_read_disabled_ = false;
    window_ = RateWindow::kNone;  // restarts the grace period
    update_reading();
    if (parsing_ == Parsing::kInactive) schedule_deadline_check();
}

void ServerConnection::stop_taking_requests() {
    if (state_ == State::kOpen) state_ = State::kFinishing;
}

void ServerConnection::stop_receiving_body() {
    if (input_ == Input::kBody) input_ = Input::kBetweenRequests;
}

// Stops parsing, and lets a handler respond with `status`. If the request headers were invalid, a new stream
// is created for that response.
void ServerConnection::reject(int status, const char* reason) {
    stop_taking_requests();
    if (input_ == Input::kHead) input_ = Input::kBetweenRequests;
    if (input_ == Input::kBody || waits_to_start_) {
        stop_receiving_body();
        waits_to_start_ = false;
        back_->started_ = true;
        back_->keep_alive_ = false;
        back_->handler_->on_bad_request(status, reason);
        return;
    }

    Http1ServerStream& stream = add_stream();
    stream.request_ = {};  // clears a pooled stream's head
    stream.keep_alive_ = false;
    stream.request_complete_ = true;
    stream.started_ = true;
    stream.handler_ = &handler_.new_handler(*this, stream);
    stream.handler_->on_bad_request(status, reason);
}

void ServerConnection::enter_tunnel() {
    input_ = Input::kTunnel;
    body_read_disabled_ = false;
    if (state_ == State::kFinishing) state_ = State::kOpen;
    process_pending();
    if (parsing_ == Parsing::kInactive) tunnel_input_ended();
}

// Tells a tunnel's handler of the client's FIN, once. The FIN may have arrived before the tunnel began.
void ServerConnection::tunnel_input_ended() {
    if (input_ != Input::kTunnel || !fin_received_ || closing() || front_ == nullptr ||
        front_->request_complete_)
        return;
    front_->request_complete_ = true;
    Http1ServerStream& stream = *front_;
    stream.handler_->on_request_end({});
    if (!closing() && front_ != nullptr) advance_queue();
}

// ---- ends -------------------------------------------------------------------------------------------------

void ServerConnection::response_done(Http1ServerStream& stream) {
    if (!stream.request_complete_ && !stream.tunnel_) {
        // The response ended before its request. The rest of that request must never be parsed as a new one.
        stop_receiving_body();
        stop_taking_requests();
        stream.keep_alive_ = false;
    }

    if (parsing_ == Parsing::kInactive) make_progress();
}

// Processes any buffered input, and the client's FIN if it has arrived. Both may have been waiting for a
// response to finish, or for the loop's next turn.
void ServerConnection::make_progress() {
    advance_queue();
    if (closing()) return;

    // Leave postponed input for the next turn. Processing it now would only copy it back into the buffer.
    if (!postponed()) process_pending();
    if (fin_received_ && input_ != Input::kTunnel && !closing()) input_ended();
    if (closing()) return;
    if (state_ != State::kLingering) update_reading();
    schedule_deadline_check();
}

// Retires finished streams from the front, then lets the next stream write and start.
void ServerConnection::advance_queue() {
    while (front_ != nullptr && front_->response_finished_) {
        if (front_->tunnel_ && !front_->request_complete_) {
            shutdown_write();  // half-closes the tunnel
            phase_began_ = loop().now();
            return;
        }
        Http1ServerStream* done = front_;
        front_ = done->next_;
        if (front_ == nullptr) back_ = nullptr;
        const bool close_now = !done->keep_alive_;
        release(*done);
        if (prompt_responses_ < limits_->pipelined_max) ++prompt_responses_;
        if (close_now) {
            abort_all(AbortReason::kShutdown);
            linger();
            return;
        }
        if (front_ == nullptr) {
            phase_began_ = loop().now();
            window_ = RateWindow::kNone;
            if (draining_ && peer_expired()) stop_taking_requests();
            break;
        }
        front_->is_front_ = true;
        if (!front_->held_.empty()) {
            write_copy(front_->held_);
            std::string().swap(front_->held_);
            front_->count_memory();
            if (!front_->response_finished_) front_->handler_->on_response_drained();
        }
        start_waiting_request();
    }
    const bool no_request_follows = state_ != State::kOpen || (fin_received_ && !pending_);
    if (front_ == nullptr && !closing() && no_request_follows && parsing_ == Parsing::kInactive) linger();
}

void ServerConnection::abort_stream(Http1ServerStream& stream, bool reset) {
    // Earlier requests still get their responses. This one and all later ones are lost with the connection.
    if (&stream != front_) {
        // Discard the buffered response, because a partial response could look complete (RFC 9112 section 8).
        std::string().swap(stream.held_);
        stream.response_finished_ = true;
        stream.keep_alive_ = false;
        return;
    }

    Http1ServerStream* done = front_;
    front_ = done->next_;
    if (front_ == nullptr) back_ = nullptr;
    release(*done);
    abort_all(AbortReason::kShutdown);
    stop_taking_requests();
    if (reset) {
        close(/*reset=*/true);
    } else {
        linger();
    }
}

void ServerConnection::abort_all(AbortReason reason) {
    stop_receiving_body();
    waits_to_start_ = false;
    while (front_ != nullptr) {
        Http1ServerStream* gone = front_;
        front_ = gone->next_;
        if (gone->started_ && !gone->response_finished_) gone->handler_->on_aborted(reason);
        release(*gone);
    }
    back_ = nullptr;
}

// Sends our FIN, and discards input until the client closes or the linger deadline passes.
void ServerConnection::linger() {
    if (closing() || state_ == State::kLingering) return;
    state_ = State::kLingering;
    pending_.reset();
    linger_ = Linger(loop().now());
    shutdown_write();
    if (fin_received_ && queued() == 0) {
        close();
        return;
    }
    if (!fin_received_) start_reading();
    schedule_deadline_check();
}

void ServerConnection::on_eof() {
    fin_received_ = true;
    disconnect_checked_at_ = loop().now();
    written_at_fin_ = bytes_written();
    if (state_ == State::kLingering) {
        if (queued() == 0) close();
        return;
    }

    if (input_ == Input::kTunnel && front_ != nullptr) {
        tunnel_input_ended();
        if (!closing()) schedule_deadline_check();
        return;
    }
    input_ended();
    if (!closing()) schedule_deadline_check();
}

// A half-closed client still gets its responses. An incomplete request gets none.
void ServerConnection::input_ended() {
    if (state_ == State::kLingering) return;
    if (pending_) {
        if (front_ != nullptr) front_->handler_->on_client_ended();
        return;
    }

    if (input_ != Input::kBody) {
        if (front_ == nullptr) {
            linger();
        } else {
            front_->handler_->on_client_ended();
        }
        return;
    }

    constexpr auto kGone = AbortReason::kClientGone;
    if (back_ == front_) {
        const bool reset = truncation_undetectable();
        abort_all(kGone);
        if (reset) {
            close(/*reset=*/true);
        } else {
            linger();
        }
        return;
    }

    stop_receiving_body();
    waits_to_start_ = false;
    body_read_disabled_ = false;
    Http1ServerStream& truncated = *back_;
    std::string().swap(truncated.held_);
    truncated.response_finished_ = true;
    truncated.keep_alive_ = false;
    if (truncated.started_) truncated.handler_->on_aborted(kGone);
}

// The client cannot detect the truncation of a body that is delimited by the connection's close.
bool ServerConnection::truncation_undetectable() const {
    return front_ != nullptr && front_->until_close_ && !front_->response_finished_;
}

void ServerConnection::on_error(int) {
    const tls::Failure failure = tls_failure();
    if (failure.kind == tls::FailureKind::kPlainText && state_ == State::kOpen) {
        refuse(400, failure.reason);
        return;
    }
    abort_all(AbortReason::kClientGone);
    close();
}

void ServerConnection::kill(AbortReason reason) {
    if (closing()) return;
    const bool reset = truncation_undetectable() || blocked();
    abort_all(reason);
    close(reset);
}

void ServerConnection::refuse(int status, const char* reason) {
    if (closing() || state_ == State::kLingering) return;
    reject(status, reason);
    advance_queue();
}

void ServerConnection::drain() {
    if (draining_) return;
    draining_ = true;

    // Draining may have moved the deadline earlier than the one that the timer is set for.
    if (!closing()) schedule_deadline_check();
}

void ServerConnection::on_blocked() {
    prompt_responses_ = 0;
    window_ = RateWindow::kNone;
    schedule_deadline_check();
    if (front_ != nullptr && !front_->response_finished_) front_->handler_->on_response_blocked();
}

void ServerConnection::on_drained() {
    window_ = RateWindow::kNone;
    if (input_ != Input::kHead) phase_began_ = loop().now();
    if (state_ == State::kLingering) {
        linger_ = Linger(loop().now());
        if (fin_received_) {
            close();
            return;
        }
    }

    if (front_ != nullptr && !front_->response_finished_) front_->handler_->on_response_drained();
    if (closing()) return;
    process_pending();
    if (closing()) return;
    if (state_ != State::kLingering) update_reading();
    schedule_deadline_check();
}

void ServerConnection::on_closed() {
    if (const tls::Failure failure = tls_failure()) handler_.count_tls(failure.kind);
    if (version_ == Version::kHttp2) {
        delete this;
    } else {
        handler_.on_connection_closed(*this);
    }
}

}  // namespace outrider::http
