#include "base/http1/client_connection.h"

#include <cerrno>
#include <utility>

#include "base/check.h"
#include "base/http/head_writer.h"
#include "base/uv/accept_queue.h"

namespace outrider::http {

namespace {
// An upstream's FIN may also mean that it has gone, so a silent client must not keep its connection for long.
constexpr Duration kHalfClosedTunnelSilence = std::chrono::seconds(30);
}  // namespace

ClientConnection::ClientConnection(uv::Loop& loop, ClientOwner& owner, const ParserLimits& limits,
                                   ParserScratch& scratch)
    : TcpStream(loop), owner_(owner), parser_(Http1Parser::Side::kResponse, limits, scratch) {
    defer_small_writes();
}

void ClientConnection::open(const uv::SocketAddress& to, Duration connect_timeout, const tls::Options& tls) {
    open_error_ = connect(to);
    secure(tls);
    if (open_error_ != 0) {
        // Report the error from a timer, so that open() never calls the handler before it returns.
        loop().schedule(connect_timer_, Duration(0));
        return;
    }
    watch_peer(to);
    loop().schedule(connect_timer_, connect_timeout);
}

void ClientConnection::bind(ClientHandler& handler, const RequestOptions& options) {
    require(handler_ == nullptr && state_ != State::kClosing, "a connection serves one exchange at a time");
    handler_ = &handler;
    bound_poll_ = loop().poll_id();
    ++uses_;
    is_head_request_ = options.head;
    upgrade_asked_ = options.upgrade_asked;
    may_be_reused_ = !options.last;
    read_timeout_ = options.read_timeout;
    request_ = Request::kNotBegun;
    response_ = Response::kAwaited;
    informational_count_ = 0;
    informational_bytes_ = 0;
    parser_.reset(is_head_request_);
    if (state_ == State::kOpen && read_disabled_) read_enable_response();
    loop().cancel(idle_timer_);
}

void ClientConnection::write_owned_body(std::string body) {
    char line[24];
    if (chunked_) write_copy(chunk_line(line, body.size()));
    write_owned(std::move(body));
    if (chunked_) write_copy("\r\n");
    record_written();
}

void ClientConnection::request_finished() {
    if (response_ == Response::kTunnel) shutdown_write();
    request_ = Request::kFinished;
    restart_timeouts();
}

bool ClientConnection::half_close() {
    // A service that has closed by itself may have crashed after an effect.
    if (state_ != State::kOpen || write_failure_ != WriteFailure::kNone) return false;
    may_be_reused_ = false;
    half_closed_ = true;
    request_finished();
    shutdown_write();
    return true;
}

// The read timeout runs once the request has been sent or the response has begun, and only while reading is
// enabled. Progress in either direction restarts it.
void ClientConnection::restart_timeouts() {
    if (response_ == Response::kEndedEarly && state_ != State::kClosing) [[unlikely]] {
        loop().cancel(stall_timer_);
        if (request_ == Request::kFinished && !blocked()) {
            loop().schedule(upload_end_timer_, Duration(0));
            return;
        }
        loop().cancel(upload_end_timer_);
    }

    const bool reads_response =
        state_ == State::kOpen && handler_ != nullptr && !read_disabled_ && response_ != Response::kTunnel;
    if (!reads_response || read_timeout_ == Duration(0)) return;
    if (request_ == Request::kFinished || response_ != Response::kAwaited)
        loop().schedule(stall_timer_, read_timeout_);
}

void ClientConnection::abandon() {
    handler_ = nullptr;
    drop();
}

bool ClientConnection::detach() {
    const bool in_progress = request_ == Request::kFinished && response_ == Response::kAwaited &&
                             unread_memory() == 0 && write_failure_ == WriteFailure::kNone &&
                             read_timeout_ != Duration(0);
    if (!in_progress) {
        abandon();
        return false;
    }
    handler_ = nullptr;  // the next event closes it
    return true;
}

void ClientConnection::drop() {
    if (state_ == State::kClosing) return;
    state_ = State::kClosing;
    loop().cancel(connect_timer_);
    loop().cancel(stall_timer_);
    loop().cancel(upload_end_timer_);
    loop().cancel(idle_timer_);
    owner_.on_connection_gone(*this);
    close();
}

void ClientConnection::fail(ClientError error, const char* reason) {
    fail({.error = error,
          .request_sent = request_ != Request::kNotBegun && state_ == State::kOpen && !tls_refused(),
          .reused = reused(),
          .reason = reason,
          .closed_new_connection = error == ClientError::kReset && !reused() && informational_count_ == 0,
          // An upstream that closes with unread bytes sends a reset instead of a FIN.
          .closed_after_half_close = error == ClientError::kReset && half_closed_ && fin_received_ &&
                                     queued() == 0 && write_failure_ == WriteFailure::kNone});
}

void ClientConnection::fail(const ClientFailure& failure) {
    if (state_ == State::kClosing) return;
    if (response_ == Response::kEndedEarly) {
        finish_response(/*ended_cleanly=*/false);
        return;
    }

    ClientHandler* handler = handler_;
    handler_ = nullptr;
    drop();
    if (handler != nullptr) handler->on_failed(failure);
}

void ClientConnection::report_stall(ClientError error, const char* reason) {
    read_timeout_ = Duration(0);
    const ClientFailure failure{
        .error = error, .request_sent = request_ != Request::kNotBegun, .reused = reused(), .reason = reason};
    if (!handler_->on_stalled(failure)) fail(failure);
}

void ClientConnection::read_disable_response() {
    if (read_disabled_ || response_ == Response::kEndedEarly) return;
    read_disabled_ = true;
    stop_reading();
    loop().cancel(stall_timer_);  // our pause, not a stall
    if (write_failure_ != WriteFailure::kNone) discard_request();
}

// Handles a write failure while reading of the response is paused. The downstream client may not read until
// it has sent its whole request, so leaving the request blocked could deadlock. Tell the handler to keep
// writing; the bytes that it writes are discarded.
void ClientConnection::discard_request() {
    if (handler_ != nullptr) handler_->on_request_drained();
}

void ClientConnection::read_enable_response() {
    if (!read_disabled_) return;
    read_disabled_ = false;
    if (!fin_received_) start_reading();
    restart_timeouts();
}

void ClientConnection::on_connected() {
    state_ = State::kOpen;
    loop().cancel(connect_timer_);

    // The upstream may have closed the connection already. If we notice that before writing the request, even
    // a POST can be retried on another endpoint.
    if (secured() ? unread() != 0 : end_arrived()) {
        if (unread() == 0) {
            fail(ClientError::kReset, "the upstream closed the connection");
            return;
        }
        fail(ClientError::kProtocol, "the upstream sent data before the request");
        return;
    }

    start_reading();
    if (handler_ != nullptr) {
        handler_->on_connected();
        restart_timeouts();
    } else {
        drop();
    }
}

// The order of the two checks matters. Suppose that peer_gone() ran first, and a reset arrived right after
// it. The reset would remove the connection from the accept queue, so both checks would return false, as if
// the upstream had accepted the connection.
bool ClientConnection::awaits_accept() {
    return !secured() && (uv::peer_is_in_accept_queue(fd()) || peer_gone(/*fin_counts=*/true));
}

void ClientConnection::on_peer_expiring() {
    may_be_reused_ = false;
    if (handler_ == nullptr) drop();
}

void ClientConnection::on_read(std::string_view data) {
    if (handler_ == nullptr) {
        drop();  // unsolicited bytes
        return;
    }

    if (response_ == Response::kTunnel) {
        handler_->on_response_body({&data, 1});
        return;
    }

    if (response_ == Response::kEndedEarly) {  // unsolicited bytes
        finish_response(/*ended_cleanly=*/false);
        return;
    }

    if (bound_poll_ == loop().poll_id() && reused()) {
        // These bytes arrived before the request was written, so they cannot be its response.
        fail(ClientError::kReset, "the upstream sent data before the request");
        return;
    }

    restart_timeouts();
    while (state_ != State::kClosing) {
        const Step step = parser_.step(data);
        data.remove_prefix(step.consumed);
        switch (step.kind) {
            case Step::Kind::kNeedMore:
                return;
            case Step::Kind::kError:
                fail(ClientError::kProtocol, parser_.error_reason());
                return;
            case Step::Kind::kHead:
                if (!on_head()) return;
                break;
            case Step::Kind::kBody:
                handler_->on_response_body(parser_.body());
                break;
            case Step::Kind::kEnd:
                if (informational_count_ != 0 && response_ == Response::kAwaited) {
                    parser_.reset(is_head_request_);
                    break;
                }
                on_final_response_end(data);
                return;
        }
    }
}

uv::TcpStream::SpliceOffer ClientConnection::splice_offer() {
    const std::uint64_t bytes = parser_.skippable_bytes();
    if (bytes == 0 || handler_ == nullptr || response_ != Response::kReceiving) return {};
    return {.sink = handler_->response_splice_sink(), .bytes = bytes};
}

void ClientConnection::on_spliced_out(std::size_t bytes) {
    restart_timeouts();
    if (parser_.skip_body(bytes)) on_final_response_end({});
}

// `rest` holds any bytes that were read after the end of the response.
void ClientConnection::on_final_response_end(std::string_view rest) {
    if (response_ == Response::kTunnel) {
        if (!rest.empty()) handler_->on_response_body({&rest, 1});
        return;
    }

    const bool is_uploading = request_ != Request::kFinished || blocked();
    const bool upload_can_continue = is_uploading && rest.empty() && write_failure_ == WriteFailure::kNone;
    if (upload_can_continue && handler_->on_early_response_end(parser_.trailers())) {
        response_ = Response::kEndedEarly;
        // Keep reading, because that is the only way to notice that the upstream has closed the connection.
        read_enable_response();
        return;
    }
    finish_response(/*ended_cleanly=*/rest.empty());
}

bool ClientConnection::on_head() {
    ResponseHead& head = parser_.response();
    if (head.status == 101) {
        if (!upgrade_asked_ || !head.upgrade) {
            fail(ClientError::kProtocol, "the upstream sent an unsolicited upgrade");
            return false;
        }
        chunked_ = false;
        request_ = Request::kWriting;
        begin_response(Response::kTunnel);
        // Switch from watch_peer() to plain TCP keepalive, which gives up later. An idle tunnel then survives
        // a short network outage.
        keep_alive();
        loop().cancel(stall_timer_);
    } else if (head.status < 200) {
        ++informational_count_;
        if (informational_count_ > kInformationalMax) {
            fail(ClientError::kProtocol, "too many informational responses");
            return false;
        }
        informational_bytes_ += HeadWriter::bound(head);
        if (informational_bytes_ > kInformationalBytesMax) {
            fail(ClientError::kProtocol, "informational responses are too large");
            return false;
        }
    } else {
        begin_response(Response::kReceiving);
        announced_.on_response(head);
        if (!head.keep_alive || !announced_.allows_request()) may_be_reused_ = false;
        restart_timeouts();
    }

    handler_->on_response_head(head);

    // If the handler has just detached, close now. Otherwise on_read() would go on parsing the buffered rest
    // of the response, with no handler to receive it.
    if (handler_ == nullptr) drop();
    return state_ != State::kClosing;
}

void ClientConnection::begin_response(Response next) {
    response_ = next;
    if (!reused()) owner_.on_connection_first_response(*this);
}

// Delivers the response's end, and then pools or closes the connection. The connection is reused only if
// `ended_cleanly` is true. In particular, it is not reused if the response ended before the request did,
// because the upstream might read the rest of the request body as a new request.
void ClientConnection::finish_response(bool ended_cleanly) {
    ClientHandler* handler = handler_;
    handler_ = nullptr;
    loop().cancel(stall_timer_);
    const bool reusable = ended_cleanly && write_failure_ == WriteFailure::kNone && may_be_reused_ &&
                          request_ == Request::kFinished && !blocked() &&
                          parser_.error() == ParseError::kNone;

    // Call the handler before the connection returns to the pool. Otherwise a request that the handler starts
    // could get this connection, and bind() would reset the parser while the handler still uses the trailers
    // that are stored in it.
    handler->on_response_end(response_ == Response::kEndedEarly ? std::span<const Field>()
                                                                : parser_.trailers());
    if (state_ == State::kClosing) return;
    if (!reusable) {
        drop();
        return;
    }

    parser_.reset();

    // An idle connection keeps reading, to notice when the upstream closes it.
    if (read_disabled_) {
        read_disabled_ = false;
        start_reading();
    }

    idle_since_ = loop().now();
    if (idle_timeout_ != Duration(0)) close_when_idle_for(idle_timeout_);
    owner_.on_connection_idle(*this);
}

void ClientConnection::on_eof() {
    fin_received_ = true;
    if (handler_ == nullptr) {
        drop();
        return;
    }

    if (response_ == Response::kTunnel) {
        // The upstream may have closed only its own direction.
        if ((request_ != Request::kFinished || blocked()) && handler_->on_early_response_end({})) {
            response_ = Response::kEndedEarly;
            read_timeout_ = kHalfClosedTunnelSilence;
            restart_timeouts();
        } else {
            handler_->on_response_end({});
        }
        return;
    }

    if (response_ == Response::kEndedEarly) {
        finish_response(/*ended_cleanly=*/false);
        return;
    }

    // A body without a length ends when the connection closes. Treat such a body as complete only after an
    // orderly close. After a reset, or a TLS connection that ended without close_notify, it may be truncated.
    const bool is_genuine_fin = write_failure_ != WriteFailure::kReset && !eof_unauthenticated();
    if (response_ != Response::kAwaited && is_genuine_fin && parser_.finish()) {
        finish_response(/*ended_cleanly=*/false);
        return;
    }
    fail(disconnect_error(), "the upstream closed the connection");
}

void ClientConnection::on_error(int os_error) {
    if (state_ != State::kOpen || tls_refused()) {
        fail(connect_failure(*this));
        return;
    }

    if (os_error == kPeerVanished) {
        fail({.error = disconnect_error(),
              .request_sent = request_ != Request::kNotBegun,
              .reused = reused(),
              .reason = kVanishedReason,
              .frozen = true});
        return;
    }
    fail(disconnect_error(), tls_failure() ? tls_failure().reason : "the upstream reset the connection");
}

ClientError ClientConnection::disconnect_error() const {
    return response_ != Response::kAwaited || !parser_.idle() ? ClientError::kIncomplete
                                                              : ClientError::kReset;
}

// An upstream may respond early and close, so that our write fails while its response is still unread (RFC
// 9112 section 9.5). If a response is expected, keep reading for kWriteErrorGrace instead of failing at once.
void ClientConnection::on_write_error(int os_error) {
    const bool expects_response = handler_ != nullptr && state_ == State::kOpen &&
                                  (response_ == Response::kAwaited || response_ == Response::kReceiving);
    const bool can_read = reading() || read_disabled_;
    if (!expects_response || !can_read) {
        on_error(os_error);
        return;
    }

    if (request_ == Request::kFinished) request_ = Request::kWriting;
    read_timeout_ = kWriteErrorGrace;
    write_failure_ = os_error == -ECONNRESET ? WriteFailure::kReset : WriteFailure::kOther;
    if (read_disabled_) {
        discard_request();
        return;
    }
    loop().schedule(stall_timer_, kWriteErrorGrace);
}

void ClientConnection::on_blocked() {
    if (handler_ == nullptr) return;
    unsent_at_last_check_ = kept();
    if (response_ == Response::kEndedEarly) restart_timeouts();

    // The read timeout also applies to an upstream that stops reading the request.
    if (state_ == State::kOpen && request_ != Request::kFinished && response_ == Response::kAwaited &&
        read_timeout_ != Duration(0))
        loop().schedule(stall_timer_, read_timeout_);
    handler_->on_request_blocked();
}

void ClientConnection::on_drained() {
    if (handler_ == nullptr) return;
    if (state_ == State::kOpen && request_ != Request::kFinished && response_ == Response::kAwaited)
        loop().cancel(stall_timer_);
    restart_timeouts();
    handler_->on_request_drained();
}

void ClientConnection::on_closed() {
    owner_.on_connection_closed(*this);
}

void ClientConnection::on_connect_failed() {
    if (open_error_ == 0) {
        fail(ClientError::kConnectTimeout, "the upstream did not accept the connection in time");
        return;
    }
    fail(uv::is_resource_shortage(open_error_) ? ClientError::kLocal : ClientError::kConnectRefused,
         "cannot connect to the upstream");
}

void ClientConnection::on_stall_timeout() {
    if (handler_ == nullptr) {  // after detach()
        drop();
        return;
    }

    if (write_failure_ != WriteFailure::kNone) {
        fail(disconnect_error(), "the upstream closed the connection");
        return;
    }

    if (keep_waiting_for_upload()) return;

    if (response_ == Response::kEndedEarly) {
        finish_response(/*ended_cleanly=*/false);
    } else if (request_ != Request::kFinished && response_ == Response::kAwaited) {
        report_stall(ClientError::kWriteTimeout, "the upstream did not read the request in time");
    } else {
        report_stall(ClientError::kReadTimeout, "the upstream did not respond in time");
    }
}

void ClientConnection::on_upload_ended() {
    if (!keep_waiting_for_upload()) finish_response(/*ended_cleanly=*/false);
}

bool ClientConnection::keep_waiting_for_upload() {
    if (!blocked() || kept() == unsent_at_last_check_) return false;
    unsent_at_last_check_ = kept();
    loop().schedule(stall_timer_, read_timeout_);
    return true;
}

}  // namespace outrider::http
