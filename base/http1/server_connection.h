// The server's end of an HTTP/1.1 connection: requests in, responses out in the same order.
//
// A ServerConnection does the reading and framing. Each request is a ServerStream with a RequestHandler.
//
// Invariants:
//   * responses are sent in request order. A later response is buffered, and its producer is blocked, until
//     it reaches the front
//   * a client that does not read its responses has at most pipelined_first requests in flight
//   * requests after an unsafe one do not start before its response is complete (RFC 9112 section 9.3.2)
//   * finish() before the request's end closes the connection; the rest is never parsed as a request
//   * slow heads, slow bodies and slow readers are closed (ServerLimits)
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/budget.h"
#include "base/http/accepted_connection.h"
#include "base/http/linger.h"
#include "base/http/server_stream.h"
#include "base/http1/body_writer.h"
#include "base/http1/parser.h"
#include "base/member_timer.h"
#include "base/pool.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

struct ServerLimits {
    ParserLimits parser;
    // This limits the whole head, measured from its first byte.
    Duration header_timeout{};
    // A new connection may wait this long for its first request, and at least header_timeout.
    Duration first_byte_timeout{};
    // This applies between requests, and in a tunnel where only the client's direction is open.
    Duration idle_timeout{};
    // This is the longest time without a body byte, or without progress of the reader.
    Duration body_idle_timeout{};
    // This is the initial grace period. Later rate windows are 3/5 as long.
    Duration rate_window = std::chrono::seconds(5);
    // A request body must bring this many bytes per second in each window; 0 = off.
    std::uint64_t body_rate_min = 500;
    std::uint64_t read_rate_min = 500;  // the same for reading responses
    // At most this many requests of one connection are in flight.
    unsigned pipelined_max = 16;
    // A new connection starts with this limit. Each response read without delay adds one, up to
    // pipelined_max.
    unsigned pipelined_first = 16;
    bool http2 = true;  // if the owner supports it
    // At most this many HTTP/2 streams of one connection are open.
    std::uint32_t streams_max = 1000;
    // A gRPC call over HTTP/2 may have an :authority that is no host. Set this only if no route matches
    // hosts.
    bool any_grpc_authority = false;
    // A FIN does not say whether the client still reads. If true, the client gets its responses however long
    // they take. If false, the client counts as gone unless a response is in progress `fin_grace` after its
    // FIN.
    bool half_close = true;
    Duration fin_grace = std::chrono::seconds(1);
    tls::Options tls{};  // for new connections

    // Returns how long a client may rest in a transfer (see RequestHandler::place_is_needed).
    Duration rest_max(bool place_is_needed) const {
        return place_is_needed ? std::min(body_idle_timeout, 2 * rate_window) : body_idle_timeout;
    }
};

class ServerConnection;

// One request of the connection, and how its response is framed (RFC 9112 sections 6 and 7).
class Http1ServerStream final : public ServerStream, private BodyWriter {
  public:
    std::string_view peer_ip() const override;
    const uv::TcpStream& transport() const override;
    void read_disable_request() override;
    void read_enable_request() override;
    void disable_body_timeouts(DisabledTimeouts disabled) override;
    void send_informational(const ResponseHead& head) override;
    void write_body(std::span<const std::string_view> slices, bool stable) override;
    void finish(std::span<const Field> trailers) override;
    bool keep_receiving() override;
    void end_early(std::span<const Field> trailers) override;
    void abort() override;
    void close_after() override { keep_alive_ = false; }
    void start_tunnel() override;
    bool blocked() const override;
    std::size_t response_capacity() const override;

  private:
    friend class ServerConnection;
    HeadWriter begin_head(int status, std::string_view reason, Framing body,
                          std::size_t fields_bound) override;
    void end_head(HeadWriter& head, Framing body, std::uint64_t length) override;
    char* reserve(std::size_t size);
    void commit(std::size_t size);
    void write(std::string_view data, bool stable) override;
    // Resets the stream for reuse by the pool.
    void recycle();
    void count_memory();

    ServerConnection* connection_ = nullptr;
    Http1ServerStream* next_ = nullptr;
    std::string held_;  // output waiting for earlier responses
    std::size_t held_reserved_at_ = 0;
    Charge charge_;  // only behind other requests
    bool front_ = false;
    bool started_ = false;   // on_request() was called
    bool bodiless_ = false;  // HEAD, 204, 304
    bool until_close_ = false;
    bool keep_alive_ = true;
    bool keeps_receiving_ = false;
    bool tunnel_ = false;
};

// Owns connections, and supplies the handlers for their requests.
class ServerHandler {
  public:
    // Returns the current limits. A connection adopts them between requests, so a request keeps its limits.
    virtual const std::shared_ptr<const ServerLimits>& limits() const = 0;
    virtual RequestHandler& new_handler(AcceptedConnection& connection, ServerStream& stream) = 0;
    virtual void on_connection_closed(AcceptedConnection& connection) = 0;  // delete it
    // The client speaks HTTP/2 and has sent these two pieces. Returns the socket's new connection, or null.
    virtual AcceptedConnection* switch_to_http2(ServerConnection&, std::string_view, std::string_view) {
        return nullptr;
    }
    // body_rate_min and read_rate_min are enforced only while slow clients could lock others out.
    virtual bool connections_scarce() const { return true; }
    // A handshake has succeeded (FailureKind::kNone), or a TLS failure has ended a connection.
    virtual void count_tls(tls::FailureKind) {}

  protected:
    virtual ~ServerHandler() = default;

  private:
    friend class ServerConnection;
    Pool<Http1ServerStream> streams_;
};

class ServerConnection final : public uv::TcpStream, public AcceptedConnection {
  public:
    ServerConnection(uv::Loop& loop, ServerHandler& handler, ParserScratch& scratch);
    ~ServerConnection() override = default;

    // Takes over an accepted socket and begins to read.
    Result<void> start(int fd);

    bool idle() const { return front_ == nullptr; }
    const uv::TcpStream& transport() const override { return *this; }
    std::optional<Instant> idle_since() const override {
        return idle() && !closing() && state_ != State::kLingering && !blocked() ? std::optional(phase_began_)
                                                                                 : std::nullopt;
    }
    std::optional<Instant> stalled_since() override {
        return stream_count_ == 1 ? front_->stalled_since() : std::nullopt;
    }
    unsigned in_flight() const override { return stream_count_; }
    void drain() override;
    // Responds with this status regardless of the request, and closes.
    void refuse(int status, const char* reason);
    void kill(AbortReason reason) override;
    const std::string& peer_ip() const { return peer_ip_; }

  private:
    friend class Http1ServerStream;

    // The life of the connection. TcpStream::close() may follow in any state.
    //
    //   kOpen -> kFinishing   invalid input, a timeout, an early response, or an expired certificate
    //   kFinishing -> kOpen   a tunnel starts
    //   both -> kLingering    the last stream has ended, and no further request will be served
    enum class State : std::uint8_t {
        // Input is parsed, or passed to the tunnel.
        kOpen,
        // Input is discarded. The streams in the queue still send their responses.
        kFinishing,
        // The queue is empty, and our FIN follows the output. Input is discarded (base/http/linger.h).
        kLingering,
    };

    // Says what the client's next bytes belong to.
    //
    //   kBetweenRequests -> kHead   a part of a head has arrived
    //   both -> kBody               the head is complete, and announces a body
    //   kHead, kBody -> kBetweenRequests     the request is complete or rejected, or its body is abandoned
    //   kBetweenRequests, kBody -> kTunnel   the handler has accepted an upgrade; this state is final
    enum class Input : std::uint8_t { kBetweenRequests, kHead, kBody, kTunnel };

    // The first bytes decide the version. With kHttp2, another connection has taken over the socket.
    enum class Version : std::uint8_t { kUndecided, kHttp1, kHttp2 };

    // Says whether process() is on the stack, and whether input follows the step that it is handling.
    // Handlers call back into the connection from there, and process() must not run twice at once.
    enum class Parsing : std::uint8_t { kInactive, kAtEndOfInput, kBeforeMoreInput };

    // The client's transfer rate is measured in consecutive windows of time.
    //
    //   kNone -> kGrace     we begin to wait for a body, or for the client to read
    //   kNone -> kSteady    the kernel may hold unread output between requests
    //   kGrace -> kSteady   the first window has ended
    //   any -> kNone        the transfer has paused, resumed or ended
    enum class RateWindow : std::uint8_t { kNone, kGrace, kSteady };

    void on_secured() override { handler_.count_tls(tls::FailureKind::kNone); }
    void on_peer_expiring() override { drain(); }
    void on_read(std::string_view data) override;
    void on_eof() override;
    void on_error(int os_error) override;
    void on_blocked() override;
    void on_drained() override;
    void on_closed() override;
    std::size_t large_read_limit() override;

    // Input.
    void warn_of_tls();
    bool try_switch_to_http2(std::string_view data);
    void process(std::string_view input);
    bool handle_step(const Step& step);
    void process_pending();
    void keep_pending(std::string_view input);
    bool must_wait() const;
    bool may_take_more() const;
    // Returns true if bytes of a further request have been read.
    bool has_next_request() const {
        return parsing_ == Parsing::kBeforeMoreInput || pending_ != nullptr || input_ == Input::kHead;
    }
    Http1ServerStream& add_stream();
    void release(Http1ServerStream& stream);
    void begin_stream();
    bool may_start(const Http1ServerStream& stream);
    void start_waiting();
    void stop_taking_requests();
    void stop_receiving_body();
    bool delivers_body() const { return input_ == Input::kBody || input_ == Input::kTunnel; }
    void reject(int status, const char* reason);
    void update_reading();
    void read_disable_body(Http1ServerStream& stream);
    void read_enable_body(Http1ServerStream& stream);
    void continue_sent(const Http1ServerStream& stream);
    void disable_body_timeouts(const Http1ServerStream& stream);
    void enter_tunnel();
    void tunnel_input_ended();

    // Ends.
    void response_done(Http1ServerStream& stream);
    void advance_queue();
    void abort_stream(Http1ServerStream& stream, bool reset);
    void abort_all(AbortReason reason);
    void linger();
    void input_ended();
    bool needs_disconnect_check() const;
    bool client_seems_gone() const;
    Instant next_disconnect_check() const;
    bool truncation_undetectable() const;
    void body_timed_out(AbortReason reason);

    // Deadlines.
    void renew_limits();
    void arm();
    void begin_window(Instant now);
    // The first window is longer: it is the grace period, and includes filling the kernel's buffers.
    Duration window_length() const {
        return window_ == RateWindow::kSteady ? limits_->rate_window * 3 / 5 : limits_->rate_window;
    }
    std::uint64_t progress() const;
    bool expects_body() const {
        return input_ == Input::kBody && !waits_to_start_ && !body_read_disabled_ && !awaits_continue_ &&
               !body_timeouts_disabled_;
    }
    bool has_unread_output() const;
    Instant next_deadline();
    void check_deadlines(Instant now);

    ServerHandler& handler_;
    std::shared_ptr<const ServerLimits> limits_;
    Http1Parser parser_;
    Http1ServerStream* front_ = nullptr;
    Http1ServerStream* back_ = nullptr;
    std::unique_ptr<std::string> pending_;  // input not yet parsed
    std::string peer_ip_;
    Instant phase_began_{};   // head or idle phase
    Instant window_began_{};  // current rate window
    Instant progress_at_{};   // last progress in a window
    Instant disconnect_checked_at_{};
    Linger linger_;
    std::uint64_t window_base_ = 0;
    std::uint64_t body_received_ = 0;
    // This is bytes_written() at the time when the client had last acknowledged everything.
    std::uint64_t idle_written_ = 0;
    std::uint64_t written_at_fin_ = 0;
    std::uint16_t stream_count_ = 0;
    std::uint16_t prompt_responses_ = 0;  // consecutive, read without delay
    std::uint8_t preface_seen_ = 0;       // bytes that may begin HTTP/2

    // All deadlines follow from the state, so this timer only wakes the connection at the nearest one.
    MemberTimer<&ServerConnection::check_deadlines> deadline_check_{*this};

    State state_ = State::kOpen;
    Input input_ = Input::kBetweenRequests;
    Version version_ = Version::kUndecided;
    Parsing parsing_ = Parsing::kInactive;
    RateWindow window_ = RateWindow::kNone;

    // These facts are independent of the states, and stay true once they are set.
    bool fin_received_ = false;
    bool draining_ = false;
    bool has_had_request_ = false;

    // These facts describe the newest request. Each suspends the timeouts of its body.
    bool waits_to_start_ = false;   // behind earlier requests
    bool awaits_continue_ = false;  // RFC 9110 section 10.1.1
    bool body_read_disabled_ = false;
    bool body_timeouts_disabled_ = false;
};

}  // namespace outrider::http
