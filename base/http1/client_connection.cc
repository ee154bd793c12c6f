#include "base/http1/client_connection.h"

#include <cerrno>
#include <utility>

#include "base/check.h"
#include "base/http/head_writer.h"

namespace outrider::http {

ClientConnection::ClientConnection(uv::Loop& loop, ClientOwner& owner, const ParserLimits& limits,
                                   ParserScratch& scratch)
    : TcpStream(loop), owner_(owner), parser_(Http1Parser::Side::kResponse, limits, scratch) {
    defer_small_writes();
}

void ClientConnection::open(const uv::SocketAddress& to, Duration connect_timeout, const tls::Options& tls) {
    open_error_ = connect(to);
    secure(tls);
    if (open_error_ != 0) {
        // The loop reports the error later, so that open() never calls back.
        loop().schedule(*this, Duration(0));
        return;
    }
    watch_peer(to);
    loop().schedule(*this, connect_timeout);
}

void ClientConnection::bind(ClientHandler& handler, const RequestOptions& options) {
    require(handler_ == nullptr && !gone_, "a connection serves one exchange at a time");
    handler_ = &handler;
    bound_turn_ = loop().turn();
    ++uses_;
    head_ = options.head;
    upgrade_asked_ = options.upgrade_asked;
    last_ = options.last;
    read_timeout_ = options.read_timeout;
    request_begun_ = request_finished_ = response_begun_ = tunnel_ = false;
    informational_ = 0;
    informational_bytes_ = 0;
    parser_.reset(head_);
    if (connected_ && read_disabled_) read_enable_response();
    if (connected_) loop().cancel(*this);
}

void ClientConnection::request_finished() {
    if (tunnel_) {
        shutdown_write();
        return;
    }
    request_begun_ = request_finished_ = true;
    arm_timeout();
}

// The read timeout runs once the request is sent or the response has begun, and only while we read. Progress
// in either direction restarts it.
void ClientConnection::arm_timeout() {
    if (response_ended_ && !gone_) [[unlikely]] {
        // The timer reports the end, because the caller of request_finished() expects no callback.
        if (request_finished_ && !blocked()) return loop().schedule(*this, Duration(0));
        loop().cancel(*this);
    }
    if (!connected_ || gone_ || handler_ == nullptr || read_disabled_ || tunnel_ ||
        read_timeout_ == Duration(0))
        return;
    if (request_finished_ || response_begun_) loop().schedule(*this, read_timeout_);
}

void ClientConnection::abandon() {
    handler_ = nullptr;
    drop();
}

bool ClientConnection::detach() {
    const bool in_progress =
        request_finished_ && !response_begun_ && !broken_ && read_timeout_ != Duration(0);
    if (!in_progress) {
        abandon();
        return false;
    }
    handler_ = nullptr;  // the next event closes it
    return true;
}

void ClientConnection::drop() {
    if (gone_) return;
    gone_ = true;
    loop().cancel(*this);
    owner_.on_connection_gone(*this);
    close();
}

void ClientConnection::fail(ClientError error, const char* reason) {
    fail({.error = error,
          .request_sent = request_begun_ && connected_ && !tls_refused(),
          .reused = reused(),
          .reason = reason,
          .closed_new_connection = error == ClientError::kReset && !reused() && informational_ == 0});
}

void ClientConnection::fail(const ClientFailure& failure) {
    if (gone_) return;
    if (response_ended_) return finish_response(false);
    ClientHandler* handler = handler_;
    handler_ = nullptr;
    drop();
    if (handler != nullptr) handler->on_failed(failure);
}

void ClientConnection::stall(ClientError error, const char* reason) {
    read_timeout_ = Duration(0);
    const ClientFailure failure{
        .error = error, .request_sent = request_begun_, .reused = reused(), .reason = reason};
    if (!handler_->on_stalled(failure)) fail(failure);
}

void ClientConnection::read_disable_response() {
    if (read_disabled_ || response_ended_) return;
    read_disabled_ = true;
    stop_reading();
    loop().cancel(*this);  // the upstream is not late
    if (broken_) discard_request();
}

// The response waits for a reader that may read only after it has written everything. The upstream accepts no
// more, so the handler may go on writing, and its bytes are dropped.
void ClientConnection::discard_request() {
    if (handler_ != nullptr) handler_->on_request_drained();
}

void ClientConnection::read_enable_response() {
    if (!read_disabled_) return;
    read_disabled_ = false;
    if (!eof_) start_reading();
    arm_timeout();
}

void ClientConnection::on_connected() {
    connected_ = true;
    loop().cancel(*this);
    // A request that is not written to a closed connection can still go elsewhere, whatever its method.
    if (secured() ? unread() != 0 : end_arrived()) {
        if (unread() == 0) return fail(ClientError::kReset, "the upstream closed the connection");
        return fail(ClientError::kProtocol, "the upstream sent data before the request");
    }
    start_reading();
    if (handler_ != nullptr) {
        handler_->on_connected();
        arm_timeout();
    } else {
        drop();
    }
}

void ClientConnection::on_peer_expiring() {
    last_ = true;
    keep_alive_ = false;
    if (handler_ == nullptr) drop();
}

void ClientConnection::on_read(std::string_view data) {
    if (handler_ == nullptr) {
        drop();  // unsolicited bytes
        return;
    }
    if (tunnel_) {
        handler_->on_response_body({&data, 1});
        return;
    }
    if (response_ended_) return finish_response(false);  // unsolicited bytes
    if (bound_turn_ == loop().turn() && reused()) {
        // These bytes arrived before the request was written, so they cannot be its response.
        fail(ClientError::kReset, "the upstream sent data before the request");
        return;
    }
    arm_timeout();
    while (!gone_) {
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
                if (informational_ != 0 && !response_begun_) {
                    parser_.reset(head_);
                    break;
                }
                if (tunnel_) {
                    if (!data.empty()) handler_->on_response_body({&data, 1});
                    return;
                }
                if ((!request_finished_ || blocked()) && data.empty() && !broken_ &&
                    handler_->on_early_response_end(parser_.trailers())) {
                    response_ended_ = true;
                    read_enable_response();  // only a read reveals a close
                    return;
                }
                finish_response(data.empty());
                return;
        }
    }
}

// Returns false if the caller must stop reading.
bool ClientConnection::on_head() {
    ResponseHead& head = parser_.response();
    if (head.status == 101) {
        if (!upgrade_asked_ || !head.upgrade) {
            fail(ClientError::kProtocol, "the upstream sent an unsolicited upgrade");
            return false;
        }
        tunnel_ = true;
        chunked_ = false;
        begin_response();
        // This replaces watch_peer(), so that an idle tunnel may outlast a short outage.
        keep_alive();
        loop().cancel(*this);
    } else if (head.status < 200) {
        if (++informational_ > kInformationalMax) {
            fail(ClientError::kProtocol, "too many informational responses");
            return false;
        }
        informational_bytes_ += HeadWriter::bound(head);
        if (informational_bytes_ > kInformationalBytesMax) {
            fail(ClientError::kProtocol, "informational responses are too large");
            return false;
        }
    } else {
        begin_response();
        announced_.on_response(head);
        keep_alive_ = head.keep_alive && !last_ && announced_.allows_request();
        arm_timeout();
    }
    handler_->on_response_head(head);
    // The handler may have detached, and more of the response may already be in the buffer.
    if (handler_ == nullptr) drop();
    return !gone_;
}

void ClientConnection::begin_response() {
    response_begun_ = true;
    if (!reused()) owner_.on_connection_first_response(*this);
}

// The response is complete. After an early end `clean` is false, since the upstream may take the rest of the
// body for a request.
void ClientConnection::finish_response(bool clean) {
    ClientHandler* handler = handler_;
    handler_ = nullptr;
    loop().cancel(*this);
    const bool reusable = clean && !broken_ && keep_alive_ && request_finished_ && !blocked() &&
                          parser_.error() == ParseError::kNone;
    // The trailers live in the parser, which the next bind() resets. So the handler runs before the
    // connection returns to the pool, and any request that it starts gets another connection.
    handler->on_response_end(response_ended_ ? std::span<const Field>() : parser_.trailers());
    if (gone_) return;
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
    since_ = loop().now();
    if (idle_timeout_ != Duration(0)) close_when_idle_for(idle_timeout_);
    owner_.on_connection_idle(*this);
}

void ClientConnection::on_eof() {
    eof_ = true;
    if (handler_ == nullptr) {
        drop();
        return;
    }
    if (tunnel_) {
        handler_->on_response_end({});
        return;
    }
    if (response_ended_) return finish_response(false);
    if (response_begun_ && !reset_on_write_ && !eof_unauthenticated() && parser_.finish()) {
        keep_alive_ = false;
        finish_response(false);
        return;
    }
    fail(disconnect_error(), "the upstream closed the connection");
}

void ClientConnection::on_error(int os_error) {
    if (!connected_ || tls_refused()) return fail(connect_failure(*this));
    if (os_error == kPeerVanished) {
        return fail({.error = disconnect_error(),
                     .request_sent = request_begun_,
                     .reused = reused(),
                     .reason = kVanishedReason,
                     .frozen = true});
    }
    fail(disconnect_error(), tls_failure() ? tls_failure().reason : "the upstream reset the connection");
}

ClientError ClientConnection::disconnect_error() const {
    return response_begun_ || !parser_.idle() ? ClientError::kIncomplete : ClientError::kReset;
}

// An upstream may respond early and close. Our write then fails while the response is still unread (RFC 9112
// section 9.5).
void ClientConnection::on_write_error(int os_error) {
    if (handler_ == nullptr || !connected_ || tunnel_ || response_ended_ || (!reading() && !read_disabled_)) {
        on_error(os_error);
        return;
    }
    request_finished_ = false;
    read_timeout_ = kWriteErrorGrace;
    broken_ = true;
    reset_on_write_ = os_error == -ECONNRESET;
    if (read_disabled_) return discard_request();
    loop().schedule(*this, kWriteErrorGrace);
}

void ClientConnection::on_blocked() {
    if (handler_ == nullptr) return;
    kept_before_ = kept();
    if (response_ended_) arm_timeout();
    // The read timeout also applies to an upstream that stops reading the request.
    if (connected_ && !request_finished_ && !response_begun_ && !tunnel_ && read_timeout_ != Duration(0))
        loop().schedule(*this, read_timeout_);
    handler_->on_request_blocked();
}

void ClientConnection::on_drained() {
    if (handler_ == nullptr) return;
    if (connected_ && !request_finished_ && !response_begun_ && !tunnel_) loop().cancel(*this);
    arm_timeout();
    handler_->on_request_drained();
}

void ClientConnection::on_closed() {
    owner_.on_connection_closed(*this);
}

void ClientConnection::on_timeout(Instant) {
    if (gone_) return;
    if (open_error_ != 0) {
        fail(uv::is_resource_shortage(open_error_) ? ClientError::kLocal : ClientError::kConnectRefused,
             "cannot connect to the upstream");
    } else if (!connected_) {
        fail(ClientError::kConnectTimeout, "the upstream did not accept the connection in time");
    } else if (handler_ != nullptr) {
        if (broken_) {
            fail(disconnect_error(), "the upstream closed the connection");
        } else if (blocked() && std::exchange(kept_before_, kept()) != kept()) {
            loop().schedule(*this, read_timeout_);  // the body is still leaving
        } else if (response_ended_) {
            finish_response(false);
        } else if (!request_finished_ && !response_begun_) {
            stall(ClientError::kWriteTimeout, "the upstream did not take the request in time");
        } else {
            stall(ClientError::kReadTimeout, "the upstream did not respond in time");
        }
    } else {
        drop();  // idle for too long
    }
}

}  // namespace outrider::http
