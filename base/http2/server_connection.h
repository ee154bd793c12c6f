// The server's end of an HTTP/2 connection. Every connection starts as HTTP/1.1, and hands its socket over
// when ALPN or the preface selects HTTP/2. docs/http2.md lists the limits.
//
// Invariants:
//   * REFUSED_STREAM, or an id above GOAWAY's last, means that no handler saw the request
//     (RFC 9113 section 8.7)
//   * input is parsed in steps (FrameMonitor::step_size()), within the connection's share of a turn. Session
//     treats each step as one socket read. The socket is not read while steps are postponed
//   * a request never starts if its reset arrives in the same step as its headers
//   * the owner's new limits apply at once, since the connection may never be idle
//   * a memory shortage ends individual streams, but never stalls or closes a connection that is making
//     progress, because that connection may carry all the clients of a front proxy. A connection
//     whose latest read has been postponed for a second does not count as making progress
#pragma once

#include "base/http/accepted_connection.h"
#include "base/http1/server_connection.h"
#include "base/http2/bounds.h"
#include "base/http2/server_stream.h"
#include "base/http2/session.h"
#include "base/member_timer.h"
#include "base/pool.h"

namespace outrider::http2 {

// Extends the owner of HTTP/1.1 connections, so that its clients may also speak HTTP/2.
class ServerHandler : public http::ServerHandler {
  public:
    // A client has broken a rule or reached a limit. The connection reacts by itself; the owner may count.
    virtual void on_violation(Violation) {}

    // A stream has opened (1) or closed (-1).
    virtual void on_streams_changed(int /*change*/) {}

    // All connections of this owner share this memory.
    http::ParserScratch& scratch() { return scratch_; }
    Pool<ServerStream>& stream_pool() { return stream_pool_; }

  protected:
    // `connection` replaces an HTTP/1.1 connection, and the owner adds it to its list. The old connection has
    // left that list, and deletes itself without a callback.
    virtual void on_connection_replaced(http::AcceptedConnection& connection) = 0;

  private:
    http::AcceptedConnection* switch_to_http2(http::ServerConnection& from, std::string_view earlier,
                                              std::string_view data) override;

    http::ParserScratch scratch_;
    Pool<ServerStream> stream_pool_;
};

class ServerConnection final : public Session, public http::AcceptedConnection {
  public:
    ServerConnection(uv::Loop& loop, ServerHandler& owner) : Session(loop, Side::kServer), owner_(owner) {}
    ~ServerConnection() override = default;

    // Takes over the socket of `from`, which has read `earlier` and then `data`. If that fails, this
    // connection closes, and the owner gets on_connection_closed().
    void start(http::ServerConnection& from, std::string_view earlier, std::string_view data);

    const uv::TcpStream& transport() const override { return *this; }
    std::optional<Instant> idle_since() const override;
    bool next_request_arrived() const override;
    std::optional<Instant> stalled_since() override;
    void add_eviction_candidates(std::vector<http::EvictionCandidate>& candidates) override;
    std::optional<std::string> evict(std::int32_t id) override;
    unsigned in_flight() const override { return open_streams(); }
    void drain() override;
    void kill(http::AbortReason reason) override;

    // Only ServerStream uses the remaining public functions.
    ServerHandler& owner() { return owner_; }
    const std::string& peer_ip() const { return peer_ip_; }

    // Returns the reason that a handler gets when its stream closes before the response is finished.
    http::AbortReason abort_reason() const { return abort_reason_.value_or(http::AbortReason::kCanceled); }

    // Returns the current rule for one direction. `rate_min` selects body_rate_min or read_rate_min.
    RateMonitor::Rule rate_rule(std::uint64_t http::ServerLimits::* rate_min) const;

    // Calls the stream's check() at the end of this turn, after the output has left, and again when
    // it is due.
    void watch(ServerStream::Watched& stream);

    // Returns true if the budget, with `more_bytes`, allows another stream beside the open ones.
    bool admits_parallel_stream(std::size_t more_bytes = 0);

    // Counts one more stream against the limit while the result is held. The result may
    // outlive the connection.
    Ref<RefCounted> hold_stream_slot();

    // Returns a closed stream to the owner's pool.
    void release(ServerStream& stream);

  private:
    struct HeldSlots final : RefCounted {
        std::uint32_t count = 0;
    };
    class StreamSlot;

    // Counts the open streams, and the requests that go on after their streams have closed.
    std::size_t active_requests() const { return open_streams() + (slots_ ? slots_->count : 0); }

    const http::ParserLimits& head_limits() const override { return owner_.limits()->parser; }
    Stream* accept_stream() override;
    bool tolerates_reset(Stream* stream) override;
    void on_read(std::string_view data) override;
    void on_resumed() override;
    void on_peer_expiring() override { drain(); }
    void on_parsed() override;
    void on_flushed() override;
    void on_ended() override;
    void on_eof() override { drop(http::AbortReason::kClientGone); }
    void on_error(int) override;
    void on_drained() override;
    void on_closed() override { owner_.on_connection_closed(*this); }

    // Parses one step, and further ones while the connection has time left. Returns the input that must wait.
    std::string_view parse_steps(std::string_view input);
    void parse_step(std::string_view step);

    // Drains the connection if `action` says so. Returns false if the caller must end the connection.
    bool apply_flood_action(FloodAction action, Violation kind);
    bool has_stream_that_may_stall();

    // Closes the connection without sending a GOAWAY.
    void drop(http::AbortReason reason);

    // This check and the next two enforce what is due now, and return the time of their next check.
    Instant check_streams(Instant now);
    Instant check_connection(Instant now);
    Instant check_socket(Instant now);
    void check_deadlines_soon();
    void on_linger_timeout(Instant now);

    ServerHandler& owner_;
    std::string peer_ip_;
    FixedCharge fixed_charge_;
    Charge head_charge_;  // of an unfinished head

    // Holds the part of one read that had to wait for later turns.
    struct PostponedInput {
        std::string bytes;
        std::string_view unparsed;  // the end of `bytes`
        Instant since;
        Charge charge;
    };
    std::unique_ptr<PostponedInput> postponed_input_;

    // The earlier steps of the current read have decoded this many bytes of fields.
    std::size_t earlier_decoded_bytes_ = 0;

    FrameMonitor frames_;
    EarlyResets resets_;
    RateMonitor socket_rate_;
    List<ServerStream::Watched> watched_;
    Ref<HeldSlots> slots_;  // null until first used
    Instant idle_since_{};  // the last stream's end

    // While draining, the second and final GOAWAY is sent at this time at the latest.
    Instant goaway_at_ = Instant::max();

    std::optional<http::AbortReason> abort_reason_;
    bool draining_ = false;

    // Wakes the connection at the nearest deadline of the connection or of a stream.
    MemberTimer<&ServerConnection::check_deadlines_soon> deadline_check_{*this};

    MemberTimer<&ServerConnection::on_linger_timeout> linger_timer_{*this};
};

}  // namespace outrider::http2
