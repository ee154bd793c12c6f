#include "base/http2/client_connection.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/http/grpc.h"
#include "base/http/stored_head.h"
#include "base/http1/client_connection.h"
#include "base/timer_wheel.h"

namespace outrider::http2 {

namespace {
constexpr http::ClientFailure kNoSettings{.error = http::ClientError::kReadTimeout,
                                          .reason = "the upstream did not send HTTP/2 SETTINGS in time",
                                          .unprocessed = true};

// The names of the pseudo-headers and the Content-Length line take at most this many bytes.
constexpr std::size_t kOwnLinesMax = 96;
}  // namespace

// One request and its response. The inherited timer is the read timeout.
class ClientConnection::Request final : public Stream, public http::ClientStream, private Timer {
  public:
    void bind(ClientConnection& connection, http::ClientHandler& handler, Duration read_timeout) {
        connection_ = &connection;
        handler_ = &handler;
        state_ = {
            .began = connection.loop().now(), .read_timeout = read_timeout, .connected = connection.ready_};
    }

    // Called when the peer's SETTINGS have arrived. If the peer allows no further stream, the request fails
    // as unprocessed.
    void on_ready(bool has_free_stream) {
        state_.connected = true;
        if (has_free_stream) {
            handler_->on_connected();
            return;
        }
        reset(ErrorCode::kCancel);
    }

    // Returns true if the request keeps waiting for overdue SETTINGS. The wait ends at the read timeout, or
    // after PingMonitor::kAckWait if the server is suspected to be frozen.
    bool waits_for_settings(Instant now) {
        const Duration waited = now - state_.began;
        if (state_.read_timeout != Duration(0) && waited >= state_.read_timeout) return false;
        if (connection_->pings_.suspect() && waited >= PingMonitor::kAckWait) return false;
        return handler_->waits_for_busy_server();
    }

    void give_up_on_settings() {
        state_.settings_overdue = true;
        reset(ErrorCode::kCancel);
    }

    bool connected() const override { return state_.connected; }
    bool reused() const override { return connection_->got_response_; }
    void send_before(Instant deadline) override { connection_->send_before(deadline); }
    std::size_t request_capacity() const override { return uv::TcpStream::kRead; }
    std::size_t queued() const override { return unsent_bytes(); }
    void write_body(std::span<const std::string_view> slices, bool) override {
        send_body(slices);
        count_output();
        restart_read_timeout();
        if (send_blocked()) handler_->on_request_blocked();
    }

    void finish(std::span<const http::Field> trailers) override {
        send_end(trailers);
        state_.finished = true;
        restart_read_timeout();
        if (unsent_bytes() == 0 || send_blocked()) return;
        // Even a small body may have to wait for the flow-control window. Report it as blocked, so that the
        // handler is notified once the body has been sent.
        wire().state.blocked = true;
        handler_->on_request_blocked();
    }

    void read_disable_response() override {
        if (state_.response_ended) return;
        hold_window();
        restart_read_timeout();
    }

    void read_enable_response() override {
        if (!window_held()) return;
        release_window();
        restart_read_timeout();
    }

    void abandon() override { detach_handler(); }

  private:
    struct State {
        Instant began{};
        Duration read_timeout{};
        bool connected = false;
        bool is_head_request = false;
        bool too_large = false;
        bool settings_overdue = false;
        bool finished = false;
        bool response_begun = false;
        // The response is complete, and the stream stays open only for the rest of the request.
        bool response_ended = false;
        std::uint8_t informational = 0;
        std::size_t informational_bytes = 0;
        // This is payload_sent() at the last restart of the read timeout.
        std::uint64_t sent_before = 0;
    };

    http::HeadWriter begin_head(const http::RequestHead& head, std::string_view target,
                                std::string_view authority, std::size_t more_bound) override {
        http::HeadWriter out = begin_fields(http::HeadWriter::bound(head) + head.method_size + target.size() +
                                            authority.size() + more_bound + kOwnLinesMax);
        out.field(":method", head.method_text());
        out.field(":scheme", connection_->secure_ ? "https" : "http");
        out.field(":authority", authority);
        out.field(":path", target);
        out.fields(head);
        return out;
    }

    void end_head(http::HeadWriter& out, const http::RequestHead& head) override {
        const bool bodiless = head.framing == http::Framing::kNone;
        wire().state.grpc = grpc::is_call(head);
        // Some servers respond 411 to a POST without a length.
        if (head.framing == http::Framing::kLength || (bodiless && !http::is_safe(head.method))) {
            out.text("content-length: ");
            out.number(head.content_length);
            out.text("\r\n");
        }
        state_.is_head_request = head.method == http::Method::kHead;
        // Some servers close the connection if the request headers exceed their limit, which would fail other
        // clients' requests.
        state_.too_large = fields_exceed(out, connection_->peer_head_bytes_max());
        if (state_.too_large) {
            reset(ErrorCode::kCancel);
            return;
        }
        send_head(out, bodiless);
    }

    void on_stream_head(FieldBlock& block, bool more) override;
    void on_stream_body(std::span<const std::string_view> slices, std::size_t) override {
        connection_->pings_.on_response();
        restart_read_timeout();
        handler_->on_response_body(slices);
    }

    void on_stream_end(std::span<const http::Field> trailers) override {
        // If the response ends before the request, the upload continues, provided that the handler agrees. An
        // upstream that does not want the rest resets the stream (RFC 9113 section 8.1).
        state_.response_ended = !end_sent() && !stream_closed() && handler_->on_early_response_end(trailers);
        if (state_.response_ended) {
            read_enable_response();
            return;
        }
        detach_handler().on_response_end(trailers);
    }

    void on_stream_drained() override {
        count_output();
        if (handler_ == nullptr) return;
        restart_read_timeout();
        handler_->on_request_drained();
    }

    void on_stream_closed(ErrorCode code) override {
        if (handler_ != nullptr && state_.response_ended) detach_handler().on_response_end({});
        if (handler_ != nullptr && state_.settings_overdue) detach_handler().on_failed(kNoSettings);
        if (handler_ != nullptr && state_.too_large)
            detach_handler().on_failed({.error = http::ClientError::kHeadTooLarge, .unprocessed = true});
        if (handler_ != nullptr)
            detach_handler().on_failed(connection_->failure_of(code, head_sent(), state_.response_begun));
        output_.clear();
        connection_->scratch_.requests.give(this);
    }

    void on_timeout(Instant now) override;

    // Charges the stream's output buffer to the memory budget. No limit is checked here: back-pressure bounds
    // each buffer, and new streams are refused when the budget runs low.
    void count_output() { output_.set(connection_->loop().budget(), wire().body_out.capacity()); }

    // The read timeout runs once the request is sent or blocked, or the response has begun. It stops while we
    // pause the response.
    void restart_read_timeout() {
        if (state_.read_timeout == Duration(0) || stream_closed()) return;
        state_.sent_before = payload_sent();
        if (!window_held() && (state_.finished || state_.response_begun || send_blocked())) {
            connection_->loop().schedule(*this, state_.read_timeout);
        } else {
            connection_->loop().cancel(*this);
        }
    }

    // Ends the stream, and returns its former handler. This Request stays valid only until on_stream_closed()
    // runs. That may happen during a call to the returned handler, if the handler retires the connection.
    http::ClientHandler& detach_handler() {
        if (!stream_closed() && head_sent()) {
            ++connection_->resets_;
            connection_->last_reset_id_ = std::max(connection_->last_reset_id_, id());
        }
        reset(ErrorCode::kCancel);
        connection_->loop().cancel(*this);
        --connection_->requests_;
        return *std::exchange(handler_, nullptr);
    }

    void fail(http::ClientError error, const char* reason) {
        detach_handler().on_failed({.error = error, .request_sent = head_sent(), .reason = reason});
    }

    void report_stall(http::ClientError error, const char* reason) {
        state_.read_timeout = Duration(0);
        if (!handler_->on_stalled({.error = error, .request_sent = head_sent(), .reason = reason}))
            fail(error, reason);
    }

    ClientConnection* connection_ = nullptr;
    http::ClientHandler* handler_ = nullptr;
    State state_;
    Charge output_;
};

void ClientConnection::Request::on_stream_head(FieldBlock& block, bool more) {
    connection_->last_responded_id_ = std::max(connection_->last_responded_id_, id());
    connection_->pings_.on_response();
    http::ParserScratch& scratch = connection_->scratch_.parser;
    if (const std::optional<BadHead> bad = block.to_response(more, state_.is_head_request, scratch)) {
        fail(http::ClientError::kProtocol, bad->reason);
        return;
    }

    http::ResponseHead& head = scratch.response;
    if (head.status < 200) {
        state_.informational_bytes += http::HeadWriter::bound(head);
        if (head.status != 101) ++state_.informational;
        if (head.status == 101 || state_.informational > http::kInformationalMax ||
            state_.informational_bytes > http::kInformationalBytesMax) {
            fail(http::ClientError::kProtocol, "too many informational responses");
            return;
        }
    } else {
        state_.response_begun = true;
        connection_->got_response_ = true;
        // Trailers may follow even "Content-Length: 0". Use chunked framing then, so that they can be
        // forwarded.
        const bool bodiless = state_.is_head_request || head.status == 204 || head.status == 304;
        if (more && !bodiless && head.framing == http::Framing::kNone) head.framing = http::Framing::kChunked;
    }
    restart_read_timeout();
    handler_->on_response_head(head);
}

void ClientConnection::Request::on_timeout(Instant now) {
    // The upload is still making progress, one flow-control window at a time.
    if (unsent_bytes() != 0 && payload_sent() != state_.sent_before) {
        restart_read_timeout();
        return;
    }

    if (state_.response_ended) {
        detach_handler().on_response_end({});
        return;
    }

    // Stop sending new requests on a connection that may be dead.
    if (now - connection_->last_read_ >= state_.read_timeout / 2) connection_->stop_accepting();
    if (unsent_bytes() != 0 && !state_.response_begun) {
        report_stall(http::ClientError::kWriteTimeout, "the upstream did not read the request in time");
    } else {
        report_stall(http::ClientError::kReadTimeout, "the upstream did not respond in time");
    }
}

ClientScratch::ClientScratch() = default;
ClientScratch::~ClientScratch() = default;

// ---- the connection ---------------------------------------------------------------------------------------

const http::ParserLimits& ClientConnection::head_limits() const {
    // The limit on the number of headers ensures that a key store can hold the headers of any accepted
    // response.
    static constexpr http::ParserLimits kLimits{.head_bytes_max = 256 * 1024,
                                                .fields_max = http::kStoredFieldsMax};
    return kLimits;
}

void ClientConnection::open(const uv::SocketAddress& to, tls::Options tls, Duration connect_timeout,
                            Duration idle_timeout) {
    connect_timeout_ = connect_timeout;
    idle_timeout_ = idle_timeout;
    if (const int error = connect(to); error != 0) {
        connect_failure_ =
            http::ClientFailure{.error = uv::is_resource_shortage(error) ? http::ClientError::kLocal
                                                                         : http::ClientError::kConnectRefused,
                                .reason = "cannot connect to the upstream"};
        loop().schedule(connect_timer_, Duration(0));  // open() never calls back
        return;
    }

    secure_ = tls.mode != tls::Mode::kOff;
    tls.offer = tls::Offer::kHttp2;
    secure(tls);
    watch_peer(to);
    loop().schedule(connect_timer_, connect_timeout);
}

http::ClientStream& ClientConnection::begin_request(http::ClientHandler& handler, Duration read_timeout) {
    Request& request = *scratch_.requests.take([] { return new Request; });
    attach(request);
    request.bind(*this, handler, read_timeout);
    ++requests_;
    loop().cancel(idle_timer_);
    return request;
}

void ClientConnection::stop_accepting() {
    if (retired_) return;
    retired_ = true;
    on_retired();
}

void ClientConnection::notify_gone() {
    if (gone_) return;
    gone_ = true;
    on_gone();
}

void ClientConnection::retire() {
    stop_accepting();
    if (requests_ != 0) return;
    notify_gone();
    end_with(ErrorCode::kNoError);
}

void ClientConnection::close_when_idle_for(Duration time) {
    if (ready_) loop().schedule(idle_timer_, std::min(time, idle_timeout_));
}

void ClientConnection::on_connected() {
    connected_ = true;
    loop().cancel(connect_timer_);
    loop().schedule(settings_timer_, connect_timeout_);
    begin();
}

void ClientConnection::on_read(std::string_view data) {
    last_read_ = loop().now();
    Session::on_read(data);
}

void ClientConnection::on_events_dispatched() {
    if (!ready_ && settings_received()) start_waiting_requests();
    if (!accepting()) retire();
    if (gone_) return;
    if (ready_ && requests_ == 0 && !idle_timer_.scheduled()) loop().schedule(idle_timer_, idle_timeout_);
    check_peer_soon();
    on_room();
}

void ClientConnection::start_waiting_requests() {
    ready_ = true;
    loop().cancel(settings_timer_);

    // Search from the beginning each time, because a handler may end or begin other requests.
    const auto next_waiting = [this]() -> Request* {
        for (Stream& stream : streams()) {
            if (auto& request = static_cast<Request&>(stream); !request.connected()) return &request;
        }
        return nullptr;
    };
    std::uint32_t started = 0;
    while (Request* const request = next_waiting()) {
        const bool has_free_stream = takes_requests() && started < peer_streams_max();
        if (has_free_stream) ++started;
        request->on_ready(has_free_stream);
    }
}

// Gives up on the requests that cannot wait any longer for the peer's SETTINGS. Their handlers learn of the
// failure at the end of the turn. The connection stays open if other requests are still waiting.
void ClientConnection::on_settings_overdue(Instant now) {
    std::vector<Request*> leaving;
    for (Stream& stream : streams()) {
        auto& request = static_cast<Request&>(stream);
        if (!request.waits_for_settings(now)) leaving.push_back(&request);
    }

    for (Request* const request : leaving)
        request->give_up_on_settings();
    if (open_streams() == 0) {
        end_with(ErrorCode::kNoError);
        return;
    }
    loop().schedule(settings_timer_, connect_timeout_);
}

// ---- frozen peers -----------------------------------------------------------------------------------------

void ClientConnection::set_suspect(bool suspect) {
    pings_.set_suspect(suspect, loop().now());
    check_peer_soon();
}

void ClientConnection::check_peer_soon() {
    if (pings_.suspect()) loop().schedule(ping_timer_, Duration(0));
}

void ClientConnection::check_peer(Instant now) {
    // gRPC servers allow no PING on a connection without a call.
    if (!ready_ || requests_ == 0 || ended()) return;
    const uv::Loop::Event event(loop());
    const PingMonitor::Step step = pings_.check(now, last_read_, ping_acked());
    if (step.frozen) {
        frozen_reason_ = "the upstream is unresponsive: it did not acknowledge a PING in time";
        end_with(ErrorCode::kNoError);
        return;
    }
    if (step.ping) send_ping();
    loop().timers().schedule(ping_timer_, step.next);
}

// ---- ends -------------------------------------------------------------------------------------------------

// Classifies a stream that closed before its response was complete.
http::ClientFailure ClientConnection::failure_of(ErrorCode code, bool head_sent, bool response_begun) const {
    if (connect_failure_) return *connect_failure_;
    http::ClientFailure failure{
        .error = response_begun ? http::ClientError::kIncomplete : http::ClientError::kReset,
        .request_sent = head_sent,
        .reused = got_response_ && ended(),
        .reason = ended() ? "the upstream closed the connection" : "the upstream reset the stream",
        .unprocessed = !head_sent || (code == ErrorCode::kRefusedStream && !response_begun)};
    failure.closed_new_connection = ended() && last_read_ == Instant{};
    if (!ended() && !failure.unprocessed) failure.stream_error = static_cast<std::uint32_t>(code);
    failure.frozen = frozen_reason_ != nullptr;
    if (failure.frozen) {
        failure.reason = frozen_reason_;
    } else if (!settings_received() && last_read_ != Instant{}) {
        failure.error = http::ClientError::kProtocol;
        failure.reason = "the upstream does not speak HTTP/2";
    } else if (failure.unprocessed && settings_received()) {
        // A refusal because of a GOAWAY or a stream limit does not mean that the upstream is unhealthy.
        // Callers treat a failure as routine if `reused` is true, so set `reused` for these refusals even on
        // a new connection.
        failure.reused = got_response_ || !head_sent || !takes_requests();
        failure.reason = "the upstream refused the request, and has not processed it";
    } else if (code == ErrorCode::kProtocol || violation()) {
        failure.error = http::ClientError::kProtocol;
        failure.reason = "the stream ended with an HTTP/2 protocol error";
    }
    return failure;
}

void ClientConnection::on_error(int os_error) {
    if (os_error == kPeerVanished) frozen_reason_ = http::kVanishedReason;
    if (!connected_ || (!ready_ && tls_refused())) connect_failure_ = http::connect_failure(*this);
    end();
}

// Keep reading for a while after a failed write. Responses or a GOAWAY may still be unread, and a GOAWAY says
// which requests the upstream did not process.
void ClientConnection::on_write_error(int os_error) {
    if (!connected_) {
        on_error(os_error);
        return;
    }

    stop_accepting();
    if (ready_) {
        loop().cancel(idle_timer_);
        loop().schedule(write_error_timer_, http::kWriteErrorGrace);
    } else {
        loop().schedule(settings_timer_, http::kWriteErrorGrace);
    }
}

void ClientConnection::on_connect_failed() {
    if (!connect_failure_) {
        connect_failure_ =
            http::ClientFailure{.error = http::ClientError::kConnectTimeout,
                                .reason = "the upstream did not accept the connection in time"};
    }
    end_with(ErrorCode::kNoError);
}

void ClientConnection::on_ended() {
    stop_accepting();
    loop().cancel(connect_timer_);
    loop().cancel(settings_timer_);
    loop().cancel(idle_timer_);
    loop().cancel(write_error_timer_);
    notify_gone();
    close();
}

}  // namespace outrider::http2
