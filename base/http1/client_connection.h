// The client's end of an HTTP/1.1 connection: one request at a time out, its response in.
//
// The connection does the reading, framing and timeouts; a ClientHandler interprets the response. A handler
// with a serialized request writes it through TcpStream instead, then calls request_begun() and
// request_finished().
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
#include "base/timer_wheel.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// These limit the count and total size of 1xx responses, which are forwarded without back-pressure.
inline constexpr std::uint8_t kInformationalMax = 16;
inline constexpr std::size_t kInformationalBytesMax = 64 * 1024;
// After a write error, the upstream has this long to deliver its response.
inline constexpr Duration kWriteErrorGrace = std::chrono::seconds(1);

class ClientConnection;

// The pool implements this. It is notified of every change, so it never has to inspect a connection.
class ClientOwner {
  public:
    virtual void on_connection_first_response(ClientConnection&) {}  // called once per connection
    virtual void on_connection_idle(ClientConnection& connection) = 0;
    virtual void on_connection_gone(ClientConnection& connection) = 0;    // it is closing; forget it
    virtual void on_connection_closed(ClientConnection& connection) = 0;  // delete it

  protected:
    ~ClientOwner() = default;
};

// The pool keeps its connections in a List.
class ClientConnection : public uv::TcpStream, public Http1ClientStream, public Linked, private Timer {
  public:
    ClientConnection(uv::Loop& loop, ClientOwner& owner, const ParserLimits& limits, ParserScratch& scratch);
    ~ClientConnection() override = default;

    // Connects; the bound handler gets on_connected() or on_failed(). The timeout includes the TLS handshake.
    void open(const uv::SocketAddress& to, Duration connect_timeout, const tls::Options& tls = {});

    struct RequestOptions {
        bool head = false;  // HEAD: no response body
        bool upgrade_asked = false;
        bool last = false;        // close after the response
        Duration read_timeout{};  // longest stall; 0 = none
    };
    void bind(ClientHandler& handler, const RequestOptions& options);
    void request_finished() override;
    // Some byte of the request was written.
    void request_begun() { request_begun_ = true; }
    // Detaches the handler early. The connection cannot be reused.
    void abandon() override;
    // Like abandon(), but an upstream that is processing a complete request keeps the connection until it
    // responds or read_timeout expires. Returns false if the connection closes at once.
    bool detach();

    bool connected() const override { return connected_; }
    void send_before(Instant deadline) override { TcpStream::send_before(deadline); }
    std::size_t request_capacity() const override { return read_limit_for_sink(); }
    std::size_t queued() const override { return TcpStream::queued(); }
    bool reused() const final { return uses_ > 1; }
    bool bound() const { return handler_ != nullptr; }
    Instant idle_since() const { return since_; }

    void read_disable_response() override;
    void read_enable_response() override;

    void set_idle_timeout(Duration d) { idle_timeout_ = d; }
    // This idle connection closes after `d`, or earlier if the server's timeout requires that.
    void close_when_idle_for(Duration d) { loop().schedule(*this, std::min(d, announced_.idle_max())); }

  private:
    char* reserve(std::size_t size) override {
        request_begun_ = true;
        return TcpStream::reserve(size);
    }
    void commit(std::size_t size) override { TcpStream::commit(size); }
    void write(std::string_view data, bool stable) override {
        if (stable) {
            write_stable(data);
        } else {
            write_copy(data);
        }
        if (response_begun_) arm_timeout();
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
    void on_timeout(Instant now) override;
    std::size_t large_read_limit() override {
        return handler_ != nullptr ? handler_->response_capacity() : kRead;
    }

    void fail(ClientError error, const char* reason);
    void fail(const ClientFailure& failure);
    void stall(ClientError error, const char* reason);
    void finish_response(bool clean);
    void drop();
    bool on_head();
    void begin_response();
    void arm_timeout();
    void discard_request();
    ClientError disconnect_error() const;

    ClientOwner& owner_;
    ClientHandler* handler_ = nullptr;
    Http1Parser parser_;
    KeepAliveLimits announced_;
    Duration read_timeout_{};
    Duration idle_timeout_{};
    Instant since_{};
    std::uint64_t bound_turn_ = 0;
    std::uint32_t uses_ = 0;
    std::size_t informational_bytes_ = 0;
    std::size_t kept_before_ = 0;  // when the timer was set
    int open_error_ = 0;           // immediate error from connect()
    std::uint8_t informational_ = 0;
    bool connected_ = false;
    bool eof_ = false;
    bool gone_ = false;
    bool head_ = false;
    bool upgrade_asked_ = false;
    bool last_ = false;
    bool request_begun_ = false;
    bool request_finished_ = false;
    bool response_begun_ = false;
    bool response_ended_ = false;  // the request is still leaving
    bool keep_alive_ = true;
    bool tunnel_ = false;
    bool read_disabled_ = false;
    bool broken_ = false;  // write failed; still reading
    // The kernel reports a reset only once. After a write has taken it, the reads end as if with a FIN.
    bool reset_on_write_ = false;
};

}  // namespace outrider::http
