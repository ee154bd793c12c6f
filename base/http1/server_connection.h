// The server's end of an HTTP/1.1 connection: requests in, responses out in the same order.
//
// A ServerConnection reads and frames. Each request is a ServerStream, and its RequestHandler says what the request means.
//
// Invariants:
//   * responses leave in the order of their requests; a later one's output is held back (and its producer told that
//     it is blocked) until it is at the front
//   * a client that does not read its answers has at most pipelined_first requests at work
//   * requests behind one that is not safe are not started before it is answered (RFC 9112 section 9.3.2)
//   * an answer that ends before its request does closes the connection; the rest is never read as a request
//   * slow heads, slow bodies and slow readers are closed (ServerLimits)
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/http/accepted_connection.h"
#include "base/http/server_stream.h"
#include "base/http1/body_writer.h"
#include "base/http1/parser.h"
#include "base/list.h"
#include "base/pool.h"
#include "base/timer_wheel.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

struct ServerLimits {
    ParserLimits parser;
    Duration header_timeout{};  // whole head, from its first byte (or from accept)
    Duration idle_timeout{};    // between requests; in a tunnel of which only the client's direction is left
    Duration body_idle_timeout{};  // no byte of a body, or no progress of the reader, for so long
    Duration rate_window =
        std::chrono::seconds(5);  // grace at the beginning; after it the rate is measured over 3/5 of this
    std::uint64_t body_rate_min = 500;  // bytes per second over each window while a body is owed; 0 = off
    std::uint64_t read_rate_min = 500;  // the same for a client that reads our answer
    // Requests taken from a connection before the first of them is answered.
    unsigned pipelined_max = 16;
    // The same for a new connection. Each answer that the client takes without delay allows one more, up to pipelined_max.
    unsigned pipelined_first = 16;
    bool http2 = true;  // if the owner speaks it
    // A FIN does not say whether the client still reads. True: the client gets its responses however long
    // they take. False: the client counts as gone if no response is under way `fin_grace` after its FIN.
    bool half_close = true;
    Duration fin_grace = std::chrono::seconds(1);
    tls::Options tls{};  // for new connections
};

class ServerConnection;

// One request of the connection, and how its response is framed (RFC 9112 sections 6 and 7).
class Http1ServerStream final : public ServerStream, private BodyWriter {
  public:
    std::string_view peer_ip() const override;
    const uv::TcpStream& transport() const override;
    void pause_request() override;
    void resume_request() override;
    void let_body_rest(BodyRest rest) override;
    void send_informational(const ResponseHead& head) override;
    void write_body(std::span<const std::string_view> slices, bool stable) override;
    void finish(std::span<const Field> trailers) override;
    void cut() override;
    void close_after() override { keep_alive_ = false; }
    void start_tunnel() override;
    bool blocked() const override;
    std::size_t response_room() const override;

  private:
    friend class ServerConnection;
    HeadWriter begin_head(int status, std::string_view reason, Framing body,
                          std::size_t fields_bound) override;
    void end_head(HeadWriter& head, Framing body, std::uint64_t length) override;
    char* reserve(std::size_t size);
    void commit(std::size_t size);
    void write(std::string_view data, bool stable) override;
    // Back to the state before its request, for the pool.
    void recycle();

    ServerConnection* connection_ = nullptr;
    Http1ServerStream* next_ = nullptr;
    std::string held_;  // output while others are in front
    std::size_t held_reserved_at_ = 0;
    bool front_ = false;
    bool started_ = false;   // on_request() was called
    bool bodiless_ = false;  // HEAD, 204, 304
    bool until_close_ = false;
    bool keep_alive_ = true;
    bool tunnel_ = false;
};

// Owns connections, and names who answers their requests.
class ServerHandler {
  public:
    // In force now. A connection takes them over between two requests, so that a request keeps those that it began with.
    virtual const std::shared_ptr<const ServerLimits>& limits() const = 0;
    virtual RequestHandler& new_handler(AcceptedConnection& connection, ServerStream& stream) = 0;
    virtual void on_connection_closed(AcceptedConnection& connection) = 0;  // delete it
    // The client speaks HTTP/2, and has sent these two pieces so far. Returns the connection that takes the socket, or null.
    virtual AcceptedConnection* switch_to_http2(ServerConnection&, std::string_view, std::string_view) {
        return nullptr;
    }
    // Whether slow clients keep others out: only then are body_rate_min and read_rate_min enforced.
    virtual bool connections_scarce() const { return true; }
    // A handshake has succeeded (Trouble::kNone), or TLS has ended a connection.
    virtual void count_tls(tls::Trouble) {}

  protected:
    virtual ~ServerHandler() = default;

  private:
    friend class ServerConnection;
    Pool<Http1ServerStream> streams_;
};

class ServerConnection final : public uv::TcpStream, public AcceptedConnection, private Timer {
  public:
    ServerConnection(uv::Loop& loop, ServerHandler& handler, ParserScratch& scratch);
    ~ServerConnection() override = default;

    // Takes over an accepted socket and begins to read.
    Result<void> start(int fd);

    bool idle() const { return front_ == nullptr; }
    const uv::TcpStream& transport() const override { return *this; }
    std::optional<Instant> idle_since() const override {
        return idle() && !closing() && !lingering_ && !blocked() ? std::optional(phase_began_) : std::nullopt;
    }
    unsigned in_flight() const override { return stream_count_; }
    void drain() override;
    // Answers with this status, whatever comes, and closes.
    void refuse(int status, const char* reason);
    void kill(AbortReason reason) override;
    const std::string& peer_ip() const { return peer_ip_; }

  private:
    friend class Http1ServerStream;

    void on_secured() override { handler_.count_tls(tls::Trouble::kNone); }
    void on_peer_expiring() override { drain(); }
    void on_read(std::string_view data) override;
    void on_eof() override;
    void on_error(int os_error) override;
    void on_blocked() override;
    void on_drained() override;
    void on_closed() override;
    void on_timeout(Instant now) override;
    std::size_t large_read_limit() override;

    // Input.
    void warn_of_tls();
    bool hand_over(std::string_view data);
    void process(std::string_view input);
    bool handle_step(const Step& step);
    void process_pending();
    void keep_pending(std::string_view input);
    bool must_wait() const;
    bool may_take_more() const;
    // Something of a request behind the last one has been read.
    bool more_has_come() const { return input_left_ || pending_ != nullptr || head_begun_; }
    Http1ServerStream& add_stream();
    void release(Http1ServerStream& stream);
    void begin_stream();
    bool may_start(const Http1ServerStream& stream) const;
    void start_waiting();
    void reject(int status, const char* reason);
    void update_reading();
    void pause_body(Http1ServerStream& stream);
    void resume_body(Http1ServerStream& stream);
    void continue_sent(const Http1ServerStream& stream);
    void let_body_rest(const Http1ServerStream& stream);
    void enter_tunnel();
    void tunnel_input_ended();

    // Ends.
    void response_done(Http1ServerStream& stream);
    void advance_queue();
    void cut_stream(Http1ServerStream& stream, bool reset);
    void abort_all(AbortReason reason);
    void linger();
    void input_ended();
    bool may_leave_unseen() const;
    bool client_seems_gone() const;
    Instant next_look() const;
    bool cut_looks_whole() const;
    void body_timed_out(AbortReason reason);

    // Deadlines.
    void renew_limits();
    void arm();
    void begin_window(Instant now);
    // The first one is long: it is the grace, and what fills the kernel's buffers falls into it.
    Duration window_length() const {
        return window_later_ ? limits_->rate_window * 3 / 5 : limits_->rate_window;
    }
    std::uint64_t progress() const;
    bool owes_body() const {
        return receiving_ && !waiting_start_ && !body_paused_ && !tunnel_ && !awaits_continue_ &&
               !body_rests_;
    }
    bool client_owes_reading() const;
    Instant next_deadline();

    ServerHandler& handler_;
    std::shared_ptr<const ServerLimits> limits_;
    Http1Parser parser_;
    Http1ServerStream* front_ = nullptr;
    Http1ServerStream* back_ = nullptr;
    std::unique_ptr<std::string> pending_;  // input that waits for its turn
    std::string peer_ip_;
    Instant phase_began_{};   // of the head, the idle time or the lingering
    Instant window_began_{};  // of the rate being measured
    Instant progress_at_{};   // last progress seen in a window
    Instant looked_at_{};     // whether the client is still there, while nothing is read
    std::uint64_t window_base_ = 0;
    std::uint64_t body_received_ = 0;
    std::uint64_t idle_written_ = 0;  // bytes_written() when the unsent rest was last known to be gone
    std::uint64_t written_at_fin_ = 0;
    std::uint16_t stream_count_ = 0;
    std::uint16_t answered_ = 0;     // responses in a row that the client took without delay
    std::uint8_t preface_seen_ = 0;  // bytes that may begin HTTP/2
    bool is_http1_ : 1 = false;
    bool replaced_ : 1 = false;  // by a connection of HTTP/2
    bool eof_ : 1 = false;
    bool failed_ : 1 = false;  // the parser gave up, or an answer overtook its request: nothing more is read
    bool lingering_ : 1 = false;
    bool body_paused_ : 1 = false;
    bool waiting_start_ : 1 = false;  // the back stream has not begun
    bool processing_ : 1 = false;
    bool drain_ : 1 = false;
    bool served_ : 1 = false;
    bool receiving_ : 1 = false;   // the back stream's body is still coming
    bool head_begun_ : 1 = false;  // something of a head has come
    bool tunnel_ : 1 = false;
    bool awaits_continue_ : 1 =
        false;                     // the client sends its body when it is told to (RFC 9110 section 10.1.1)
    bool body_rests_ : 1 = false;  // the back stream's body has no time to keep
    bool window_open_ : 1 = false;
    bool window_later_ : 1 = false;  // not the first since it was opened
    bool input_left_ : 1 = false;    // behind the step that is being handled
};

}  // namespace outrider::http
