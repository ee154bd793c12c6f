// The server's end of an HTTP/2 connection. Every connection starts as HTTP/1.1, and hands its socket over
// when ALPN or the preface selects HTTP/2. docs/explanations/http2.md lists the limits.
//
// Invariants:
//   * REFUSED_STREAM, or an id above GOAWAY's last, means that no handler saw the request (RFC 9113 section
//     8.7)
//   * a request that is reset in the read that brought it never starts
//   * the owner's new limits apply at once, since the connection may never be idle
//   * streams count in the loop's Budget. A connection's only stream is never refused or ended for its bytes,
//     since the same request would be served in HTTP/1.1
#pragma once

#include "base/http/accepted_connection.h"
#include "base/http1/server_connection.h"
#include "base/http2/bounds.h"
#include "base/http2/server_stream.h"
#include "base/http2/session.h"
#include "base/member_timer.h"
#include "base/pool.h"

namespace outrider::http2 {

// An owner of connections that also takes HTTP/2.
class ServerHandler : public http::ServerHandler {
  public:
    virtual void on_violation(Violation) {}
    virtual void on_streams_changed(int) {}

    http::ParserScratch& scratch() { return scratch_; }
    Pool<ServerStream>& stream_pool() { return stream_pool_; }

  protected:
    // `connection` replaces one that has been unlinked. The owner gets no more callbacks for the old one.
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

    // Takes the socket of `from`, which has read `earlier` and then `data`.
    void start(http::ServerConnection& from, std::string_view earlier, std::string_view data);

    const uv::TcpStream& transport() const override { return *this; }
    std::optional<Instant> idle_since() const override;
    std::optional<Instant> stalled_since() override;
    unsigned in_flight() const override { return open_streams(); }
    void drain() override;
    void kill(http::AbortReason reason) override;

    // The rest is for ServerStream.
    ServerHandler& owner() { return owner_; }
    const std::string& peer_ip() const { return peer_ip_; }
    http::AbortReason abort_reason() const { return killed_.value_or(http::AbortReason::kCanceled); }
    RateMonitor::Rule rate_rule(std::uint64_t http::ServerLimits::* rate_min) const;
    // The stream is checked at the turn's end, when its output has left.
    void watch(ServerStream::Watched& stream);
    Ref<RefCounted> hold_stream_slot();
    void release(ServerStream& stream);

  private:
    struct HeldSlots final : RefCounted {
        std::uint32_t count = 0;
    };
    class StreamSlot;

    const http::ParserLimits& head_limits() const override { return owner_.limits()->parser; }
    Stream* accept_stream() override;
    bool tolerates_reset(Stream* stream) override;
    void on_read(std::string_view data) override;
    void on_peer_expiring() override { drain(); }
    void on_parsed() override;
    void on_flushed() override;
    void on_ended() override;
    void on_eof() override { drop(http::AbortReason::kClientGone); }
    void on_error(int) override;
    void on_drained() override;
    void on_closed() override { owner_.on_connection_closed(*this); }

    bool survives(FloodAction action, Violation kind);
    bool has_stream_that_may_stall();
    void drop(http::AbortReason reason);
    Instant check_streams(Instant now);
    Instant check_connection(Instant now);
    Instant check_socket(Instant now);
    void check_deadlines_soon();
    void on_linger_timeout(Instant now);

    ServerHandler& owner_;
    std::string peer_ip_;
    FrameMonitor frames_;
    EarlyResets resets_;
    RateMonitor socket_rate_;
    List<ServerStream::Watched> watched_;
    Ref<HeldSlots> slots_;                // null until first used
    Instant idle_since_{};                // the last stream's end
    Instant goaway_at_ = Instant::max();  // of the second GOAWAY
    std::optional<http::AbortReason> killed_;
    bool draining_ = false;

    // Wakes the connection at the nearest deadline of the connection or of a stream.
    MemberTimer<&ServerConnection::check_deadlines_soon> deadline_check_{*this};

    MemberTimer<&ServerConnection::on_linger_timeout> linger_timer_{*this};
};

}  // namespace outrider::http2
