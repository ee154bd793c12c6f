// The server's end of an HTTP/1.1 connection. It reads requests, and writes their responses in the same
// order. A client may pipeline requests, so requests form a queue, and only the one at the front writes to
// the socket.
//
// A ServerConnection does the reading and framing. Each request is a ServerStream with a RequestHandler.
//
// Invariants:
//   * responses are sent in request order. A later response is buffered, and its producer is blocked, until
//     it reaches the front
//   * a client that does not read its responses has few requests in flight (ServerLimits::pipelined_first)
//   * requests after an unsafe one do not start before its response is complete (RFC 9112 section 9.3.2)
//   * pipelined requests start only within the connection's share of a turn (base/uv/fair_share.h).
//     The others are postponed, and the connection is not idle meanwhile
//   * finish() before the request's end closes the connection; the rest is never parsed as a request
//   * the connection is closed if the client is too slow to send headers, send a body or read (ServerLimits)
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

// The limits and timeouts that a listener applies to its clients, in HTTP/1.1 and HTTP/2.
struct ServerLimits {
    ParserLimits parser;

    // The request headers must be complete within this time after their first byte.
    Duration header_timeout{};

    // A new connection may be silent before its first request for the larger of this and header_timeout.
    Duration first_byte_timeout{};

    // A client may be silent for this long between requests, and in a tunnel whose other direction has ended.
    Duration idle_timeout{};

    // A client may pause for this long while it sends a body or reads a response.
    Duration body_idle_timeout{};

    // Rates are measured in windows of time. The first has this length, and later ones are 3/5 as long.
    Duration rate_window = std::chrono::seconds(5);

    // In each window, a client must send its body and read its response with this many bytes per second. 0
    // means no minimum. See ServerHandler::connections_scarce().
    std::uint64_t body_rate_min = 500;
    std::uint64_t read_rate_min = 500;

    // At most this many requests of one connection are in flight.
    unsigned pipelined_max = 16;

    // This is the initial limit on a connection's requests in flight. Each response raises the limit by one,
    // up to pipelined_max. The limit returns to this value whenever the client's socket is full.
    unsigned pipelined_first = 16;

    // Clients may speak HTTP/2, if the owner implements ServerHandler::switch_to_http2().
    bool http2 = true;

    // At most this many HTTP/2 streams of one connection are open.
    std::uint32_t streams_max = 1000;

    // A gRPC call over HTTP/2 may have an :authority that is no host. Set this only if
    // no route matches hosts.
    bool any_grpc_authority = false;

    // A client's FIN does not say whether the client still reads. With `half_close`, the client gets its
    // responses however long they take. Without it, we wait for the time `fin_grace` after the FIN. The
    // client then counts as gone, unless its response has begun and we have written bytes since the FIN.
    bool half_close = true;
    Duration fin_grace = std::chrono::seconds(1);
    tls::Options tls{};  // for new connections

    // Returns how long a client may pause in a transfer (see RequestHandler::blocks_other_requests).
    Duration pause_max(bool blocks_other_requests) const {
        return blocks_other_requests ? std::min(body_idle_timeout, 2 * rate_window) : body_idle_timeout;
    }
};

class ServerConnection;

// One request in the connection's queue. The stream frames its response (RFC 9112 sections 6 and 7).
// base/http/server_stream.h explains the overridden functions and their arguments.
class Http1ServerStream final : public ServerStream, private BodyWriter {
  public:
    std::string_view peer_ip() const override;
    const uv::TcpStream& transport() const override;
    void read_disable_request() override;
    void read_enable_request() override;
    void disable_body_timeouts(DisabledTimeouts disabled) override;
    void send_informational(const ResponseHead& head) override;
    void write_body(std::span<const std::string_view> slices, bool stable) override;
    uv::TcpStream* splice_sink() override;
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

    // While earlier responses are unfinished, this stream's output waits in this buffer.
    std::string held_;

    // The buffer that reserve() last returned begins at this offset of held_.
    std::size_t held_reserve_offset_ = 0;

    // These two count the stream's memory in the loop's budget.
    FixedCharge fixed_charge_;
    Charge charge_;

    bool is_front_ = false;  // writes to the socket
    bool started_ = false;   // on_request() was called
    bool bodiless_ = false;  // HEAD, 204, 304

    // Closing the connection marks the end of the response's body, because HTTP/1.0 has no chunks.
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

    // Returns the handler for a new stream. The handler must live until it gets on_closed().
    virtual RequestHandler& new_handler(AcceptedConnection& connection, ServerStream& stream) = 0;

    // The socket is closed, and all streams have ended. The owner deletes the connection now.
    virtual void on_connection_closed(AcceptedConnection& connection) = 0;

    // The client speaks HTTP/2, and `from` has read `earlier` and then `data`. Returns the connection that
    // takes over the socket, and `from` later deletes itself. Returns null if the owner has no HTTP/2.
    virtual AcceptedConnection* switch_to_http2(ServerConnection& /*from*/, std::string_view /*earlier*/,
                                                std::string_view /*data*/) {
        return nullptr;
    }

    // Returns true while slow clients could lock others out. Only then are the minimum rates enforced.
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
    // Create the connection with new. All arguments must outlive it.
    ServerConnection(uv::Loop& loop, ServerHandler& handler, ParserScratch& scratch);
    ~ServerConnection() override = default;

    // Takes over an accepted socket, and begins to read. If libuv cannot use the socket, returns an error,
    // and the caller must call close().
    Result<void> start(int fd);

    bool idle() const { return front_ == nullptr; }
    const uv::TcpStream& transport() const override { return *this; }
    std::optional<Instant> idle_since() const override {
        const bool has_work = !idle() || blocked() || postponed();
        return has_work || closing() || state_ == State::kLingering ? std::nullopt
                                                                    : std::optional(phase_began_);
    }
    bool next_request_arrived() const override {
        return idle_since() && input_ != Input::kHead && input_arrived();
    }

    std::optional<Instant> stalled_since() override {
        return stream_count_ == 1 ? front_->stalled_since() : std::nullopt;
    }

    void add_eviction_candidates(std::vector<EvictionCandidate>& candidates) override;
    std::optional<std::string> evict(std::int32_t stream) override;
    unsigned in_flight() const override { return stream_count_; }
    void drain() override;
    void drain_if_accepted_before(Instant time) override {
        if (accepted_at_ < time) drain();
    }

    // Refuses a new connection without reading a request. A handler gets on_bad_request(status, reason), and
    // the connection closes after that handler's response.
    void refuse(int status, const char* reason);

    void kill(AbortReason reason) override;
    const std::string& peer_ip() const { return peer_ip_; }

  private:
    friend class Http1ServerStream;

    // The life of the connection. TcpStream::close() may follow in any state.
    //
    //   kOpen -> kFinishing               a rejected request, an early response, or an expired certificate
    //   kFinishing -> kOpen               a tunnel starts
    //   kOpen, kFinishing -> kLingering   the last stream has ended, and no further request will be served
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
    //   kBetweenRequests -> kHead            a part of a head has arrived
    //   kBetweenRequests, kHead -> kBody     the head is complete, and announces a body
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
    //   kNone -> kSteady    the last response is written, and much output is not known to be acknowledged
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
    void on_resumed() override { make_progress(); }
    std::size_t large_read_limit() override;
    SpliceOffer splice_offer() override;
    void on_spliced_in(std::size_t bytes) override { front_->response_bytes_ += bytes; }
    void on_spliced_out(std::size_t bytes) override;

    // These functions read and parse requests.
    void renew_limits();
    void accept_key_handshake(std::string_view hello);
    void warn_of_tls();

    // Returns true if an HTTP/2 connection has taken over the socket and `data`.
    bool try_switch_to_http2(std::string_view data);

    void process(std::string_view input);

    // Returns false when this input needs no more processing.
    bool handle_step(const Step& step);

    void count_body(std::size_t bytes);
    void process_pending();
    void buffer_input(std::string_view input);
    bool must_pause_parsing() const;
    bool has_room_for_request() const;
    bool must_postpone_request();

    // Returns true if bytes of a further request have been read.
    bool has_next_request() const {
        return parsing_ == Parsing::kBeforeMoreInput || pending_ != nullptr || input_ == Input::kHead;
    }

    Http1ServerStream& add_stream();
    void release(Http1ServerStream& stream);
    void begin_stream();
    bool may_start(const Http1ServerStream& stream);
    void start_waiting_request();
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

    // These functions end streams and the connection.
    void response_done(Http1ServerStream& stream);
    void make_progress();
    void advance_queue();
    void abort_stream(Http1ServerStream& stream, bool reset);
    void abort_all(AbortReason reason);
    void linger();
    void input_ended();

    // Returns true if a FIN would make the client take the unfinished response for a complete one.
    bool truncation_undetectable() const;

    // These functions serve the memory budget (server_memory.cc).
    void count_input() {
        const std::size_t bytes = parser_.buffered_bytes() + (pending_ ? pending_->capacity() : 0);
        if (bytes != input_charge_.bytes()) input_charge_.set(loop().budget(), bytes);
    }
    std::optional<Duration> input_wait();

    // These functions enforce the deadlines (server_deadlines.cc).
    void schedule_deadline_check();
    void begin_window(Instant now);

    // The first window is a grace period. It is longer, because it includes filling the kernel's buffers.
    Duration window_length() const {
        return window_ == RateWindow::kSteady ? limits_->rate_window * 3 / 5 : limits_->rate_window;
    }

    // Returns the request body bytes received, or else the response bytes that the client has acknowledged.
    std::uint64_t progress() const;

    // Returns true while we wait for body bytes, and the body's timeouts apply.
    bool expects_body() const {
        return input_ == Input::kBody && !waits_to_start_ && !body_read_disabled_ && !awaits_continue_ &&
               !body_timeouts_disabled_;
    }

    bool has_unread_output() const;
    Instant window_end() const { return window_began_ + window_length(); }
    Instant body_idle_deadline() const { return progress_at_ + limits_->body_idle_timeout; }

    // Returns when the current wait ends: for the client's close, for the rest of a head, or for any input.
    // `sending` is the result of has_unread_output().
    Instant phase_deadline(bool sending) const;

    Instant next_deadline();
    bool needs_disconnect_check() const;
    Instant next_disconnect_check() const;
    bool client_seems_gone() const;
    void check_for_disconnect(Instant now);

    // Ends the current rate window, and begins the next if needed. Returns false if the client was too slow.
    bool advance_window(Instant now);

    void transfer_timed_out(AbortReason reason);
    void check_deadlines(Instant now);

    ServerHandler& handler_;
    std::shared_ptr<const ServerLimits> limits_;
    Http1Parser parser_;

    // The queue of streams is linked from the oldest to the newest. Only the newest receives input.
    Http1ServerStream* front_ = nullptr;
    Http1ServerStream* back_ = nullptr;
    std::unique_ptr<std::string> pending_;  // input not yet parsed
    std::string peer_ip_;
    FixedCharge fixed_charge_;
    Charge input_charge_;

    // The current head, or the current idle period, began at this time.
    Instant phase_began_{};

    const Instant accepted_at_ = loop().now();

    Instant window_began_{};  // current rate window
    Instant progress_at_{};   // last progress in a window
    Instant disconnect_checked_at_{};
    Linger linger_;

    // This is progress() at the start of the current rate window.
    std::uint64_t window_base_ = 0;

    std::uint64_t body_received_ = 0;

    // The newest request began in this turn of the loop.
    std::uint64_t request_turn_ = UINT64_MAX;

    // This is bytes_written() at the time when the client had last acknowledged everything.
    std::uint64_t acknowledged_bytes_ = 0;
    std::uint64_t written_at_fin_ = 0;
    std::uint16_t stream_count_ = 0;

    // Counts the responses since the output was last blocked (see ServerLimits::pipelined_first).
    std::uint16_t prompt_responses_ = 0;

    // This many of the first bytes have matched the preface of HTTP/2.
    std::uint8_t preface_seen_ = 0;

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
