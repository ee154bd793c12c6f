// The client's end of an HTTP/1.1 connection. It serves one exchange at a time: a request and its response.
//
// The connection does the reading, framing and timeouts; a ClientHandler interprets the response. A handler
// whose request is already serialized writes those bytes directly through TcpStream, and then calls
// request_begun() and request_finished().
//
// Invariants:
//   * a response or an error reaches the bound handler; unsolicited bytes close the connection
//   * the connection is reused only after a complete request and response, with keep-alive on both sides and
//     no byte left over
//   * the connection closes before it reaches a limit that the server has announced (keep_alive.h)
//   * bytes that arrived before the request was written are never its response, even within one loop turn
//   * an idle connection keeps reading, so it notices a close without a system call per exchange
#pragma once

#include <algorithm>
#include <cstdint>
#include <string_view>

#include "base/http1/client_stream.h"
#include "base/http1/keep_alive.h"
#include "base/http1/parser.h"
#include "base/list.h"
#include "base/member_timer.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// These limit the count and total size of 1xx responses, which are forwarded without back-pressure.
inline constexpr std::uint8_t kInformationalMax = 16;
inline constexpr std::size_t kInformationalBytesMax = 64 * 1024;

// After a write error, the upstream has this long to deliver its response.
inline constexpr Duration kWriteErrorGrace = std::chrono::seconds(1);

class ClientConnection;

// Owns connections, usually as a pool. The owner is told of every change, so it never has to poll.
class ClientOwner {
  public:
    // The first final head has arrived, which shows that the upstream serves this connection.
    virtual void on_connection_first_response(ClientConnection&) {}

    // An exchange has ended, and the connection is ready for the next bind().
    virtual void on_connection_idle(ClientConnection& connection) = 0;

    // The connection is closing, and must not be used again. This call comes once.
    virtual void on_connection_gone(ClientConnection& connection) = 0;

    // The socket is closed. The owner deletes the connection now.
    virtual void on_connection_closed(ClientConnection& connection) = 0;

  protected:
    ~ClientOwner() = default;
};

// The pool keeps its connections in a List.
class ClientConnection : public uv::TcpStream, public Http1ClientStream, public Linked {
  public:
    // All arguments must outlive the connection. `limits` apply to responses.
    ClientConnection(uv::Loop& loop, ClientOwner& owner, const ParserLimits& limits, ParserScratch& scratch);
    ~ClientConnection() override = default;

    // Starts to connect. The bound handler later gets on_connected() or on_failed(), never during this call.
    // The timeout includes the TLS handshake.
    void open(const uv::SocketAddress& to, Duration connect_timeout, const tls::Options& tls = {});

    struct RequestOptions {
        bool head = false;  // HEAD: no response body
        bool upgrade_asked = false;
        bool last = false;        // close after the response
        Duration read_timeout{};  // longest stall; 0 = none
    };

    // Begins an exchange on a new or idle connection. `handler` must live until the stream ends.
    void bind(ClientHandler& handler, const RequestOptions& options);

    // Records that the request's last byte was written. In a tunnel, sends our FIN.
    void request_finished() override;

    bool half_close() override;

    // Records that a byte of the request was written, so that a failure has ClientFailure::request_sent.
    void request_begun() {
        if (request_ == Request::kNotBegun) request_ = Request::kWriting;
    }

    // Detaches the handler, if there is one, and closes the connection.
    void abandon() override;

    // Detaches the handler. If the upstream is processing a complete request under a read_timeout,
    // returns true, and closes the connection at the response or that timeout. Otherwise closes at
    // once, and returns false.
    bool detach();

    bool connected() const override { return state_ == State::kOpen; }
    void send_before(Instant deadline) override { TcpStream::send_before(deadline); }
    std::size_t request_capacity() const override { return read_limit_for_sink(); }
    void write_owned_body(std::string body) override;
    uv::TcpStream* splice_sink() override { return chunked_ ? nullptr : this; }
    std::size_t queued() const override { return TcpStream::queued(); }
    std::size_t unread_response_bytes() const override { return unread_memory() != 0 ? arrived_bytes() : 0; }
    bool reused() const final { return uses_ > 1; }
    bool awaits_accept() override;
    bool bound() const { return handler_ != nullptr; }
    Instant idle_since() const { return idle_since_; }

    // Returns the size of the latest response's body, as far as it has arrived.
    std::uint64_t response_body_bytes() const { return parser_.body_bytes(); }

    void read_disable_response() override;
    void read_enable_response() override;

    // Sets how long the connection may stay idle after each exchange. 0 means no limit.
    void set_idle_timeout(Duration timeout) { idle_timeout_ = timeout; }

    // Closes this idle connection after `timeout`, unless bind() comes first. A shorter timeout that the
    // server has announced takes precedence.
    void close_when_idle_for(Duration timeout) {
        loop().schedule(idle_timer_, std::min(timeout, announced_.idle_max()));
    }

  private:
    // The life of the connection. An open connection serves one exchange after the other.
    //
    //   kConnecting -> kOpen             the socket is connected, and the TLS handshake has ended
    //   kConnecting, kOpen -> kClosing   drop() tells the owner, and closes the socket
    enum class State : std::uint8_t { kConnecting, kOpen, kClosing };

    // The writing side of an exchange. bind() resets it.
    //
    //   kNotBegun -> kWriting              the handler has written the first byte
    //   kNotBegun, kWriting -> kFinished   the handler has written the last byte, which may still be queued
    //   kFinished -> kWriting              a write has failed, so the upstream missed part of the request;
    //                                      or a tunnel has begun
    enum class Request : std::uint8_t { kNotBegun, kWriting, kFinished };

    // The reading side of an exchange. bind() resets it.
    //
    //   kAwaited -> kReceiving      the final head has arrived
    //   kAwaited -> kTunnel         a 101 response has arrived
    //   kReceiving -> kEndedEarly   the response is complete, and the handler goes on sending the request
    //   kTunnel -> kEndedEarly      the upstream's FIN has arrived, and the handler goes on sending
    enum class Response : std::uint8_t { kAwaited, kReceiving, kEndedEarly, kTunnel };

    // After a failed write the connection still reads, because the response may have arrived.
    // The kernel reports a reset only once. So after kReset, the reads end as if a FIN had come.
    enum class WriteFailure : std::uint8_t { kNone, kReset, kOther };

    char* reserve(std::size_t size) override {
        request_begun();
        return TcpStream::reserve(size);
    }

    void commit(std::size_t size) override { TcpStream::commit(size); }
    void write(std::string_view data, bool stable) override {
        if (stable) {
            write_stable(data);
        } else {
            write_copy(data);
        }
        record_written();
    }
    void record_written() {
        if (response_ != Response::kAwaited) restart_timeouts();
    }

    void on_connected() override;
    void on_peer_expiring() override;
    void on_read(std::string_view data) override;
    void on_eof() override;
    void on_error(int os_error) override;
    void on_write_error(int os_error) override;
    void on_blocked() override;
    void on_drained() override;
    void on_closed() override;
    std::size_t large_read_limit() override {
        return handler_ != nullptr ? handler_->response_capacity() : kRead;
    }
    SpliceOffer splice_offer() override;
    void on_spliced_in(std::size_t) override { record_written(); }
    void on_spliced_out(std::size_t bytes) override;

    void fail(ClientError error, const char* reason);
    void fail(const ClientFailure& failure);

    // Fails the exchange, unless the handler chooses to wait without a timeout.
    void report_stall(ClientError error, const char* reason);

    void finish_response(bool ended_cleanly);

    // Tells the owner, and closes the socket. The handler is not told.
    void drop();

    // Returns false if the caller must stop reading.
    bool on_head();
    void on_final_response_end(std::string_view rest);
    void begin_response(Response next);
    void restart_timeouts();
    void discard_request();
    ClientError disconnect_error() const;
    void on_connect_failed();
    void on_stall_timeout();
    void on_upload_ended();

    // If queued request bytes have moved since the last check, restarts the stall timer and returns true.
    bool keep_waiting_for_upload();

    ClientOwner& owner_;
    ClientHandler* handler_ = nullptr;
    Http1Parser parser_;
    KeepAliveLimits announced_;
    Duration read_timeout_{};
    Duration idle_timeout_{};
    Instant idle_since_{};

    // Identifies the loop's poll after which bind() last ran.
    std::uint64_t bound_poll_ = 0;

    std::uint32_t uses_ = 0;
    std::size_t informational_bytes_ = 0;
    std::size_t unsent_at_last_check_ = 0;
    int open_error_ = 0;  // immediate error from connect()
    std::uint8_t informational_count_ = 0;

    State state_ = State::kConnecting;
    Request request_ = Request::kNotBegun;
    Response response_ = Response::kAwaited;
    WriteFailure write_failure_ = WriteFailure::kNone;

    // These facts are independent of the states.
    bool is_head_request_ = false;
    bool upgrade_asked_ = false;
    bool may_be_reused_ = true;
    bool read_disabled_ = false;
    bool fin_received_ = false;
    bool half_closed_ = false;

    // Ends the attempt to connect: after the timeout, or at once if connect() has failed.
    MemberTimer<&ClientConnection::on_connect_failed> connect_timer_{*this};

    // Fires when the upstream has made no progress for read_timeout_.
    MemberTimer<&ClientConnection::on_stall_timeout> stall_timer_{*this};

    // In Response::kEndedEarly, the request's last byte ends the exchange. The caller of finish() expects no
    // callback, so this timer delivers that end later.
    MemberTimer<&ClientConnection::on_upload_ended> upload_end_timer_{*this};

    MemberTimer<&ClientConnection::drop> idle_timer_{*this};
};

}  // namespace outrider::http
