// One request of an HTTP/2 client and its response (RFC 9113 section 8). Both bodies may flow at once, and
// may end with trailers.
//
// Invariant: the handler is closed when its response is finished or aborted. The stream lives until the
// client has read the rest, and has ended its request or used up its http::Linger.
#pragma once

#include "base/budget.h"
#include "base/http/eviction.h"
#include "base/http/linger.h"
#include "base/http/server_stream.h"
#include "base/http2/bounds.h"
#include "base/http2/stream.h"

namespace outrider::http2 {

class ServerConnection;

class ServerStream final : public http::ServerStream, public Stream {
  public:
    // Links the stream into its connection's list of streams that wait for the client or hold memory.
    struct Watched final : Linked {
        explicit Watched(ServerStream& owner) : stream(owner) {}
        ServerStream& stream;
    };

    // Prepares a new or pooled object for a request. `number` comes from EarlyResets::opened().
    void open(ServerConnection& connection, std::uint32_t number);

    std::uint32_t number() const { return state_.number; }

    // Returns true within the stream's first second, unless the response's head was sent. A reset then counts
    // as a sign of a flood.
    bool reset_is_early(Instant now) const { return !head_sent() && now - began_ <= std::chrono::seconds(1); }

    // Returns true while the client may leave the response unread, however long.
    bool may_stall(Instant now) const;

    // Enforces the limits on time and memory, which may call the handler or reset the stream. Returns the
    // time of the next check, or Instant::max() if none is needed.
    Instant check(Instant now);

    // Returns nullopt unless the stream waits for its client.
    std::optional<http::EvictionCandidate> eviction_candidate(Instant now);

    // Responds with 503 if the request is incomplete and has no response. Otherwise it resets the stream.
    void evict();

    std::string_view peer_ip() const override;
    const uv::TcpStream& transport() const override;
    Ref<RefCounted> hold_stream_slot() override;
    void read_disable_request() override;
    void read_enable_request() override;
    void disable_body_timeouts(http::DisabledTimeouts disabled) override;
    void send_informational(const http::ResponseHead& head) override;
    void write_body(std::span<const std::string_view> slices, bool stable) override;
    void finish(std::span<const http::Field> trailers) override;
    bool keep_receiving() override;
    void drain_before_refusal(std::size_t bytes) override { state_.drain_bytes = bytes; }
    void end_early(std::span<const http::Field> trailers) override;
    void abort() override;
    void close_after() override;

    // A request of HTTP/2 cannot ask for an upgrade.
    void start_tunnel() override { abort(); }
    bool blocked() const override { return send_blocked() || stream_closed(); }
    std::size_t response_capacity() const override { return uv::TcpStream::kRead; }

  private:
    http::HeadWriter begin_head(int status, std::string_view reason, http::Framing body,
                                std::size_t fields_bound) override;
    void end_head(http::HeadWriter& head, http::Framing body, std::uint64_t length) override;
    http::HeadWriter begin_status(int status, std::size_t fields_bound);

    void on_stream_head(FieldBlock& head, bool more) override;
    void on_stream_body(std::span<const std::string_view> slices, std::size_t bytes) override;
    void on_stream_end(std::span<const http::Field> trailers) override;
    void on_stream_drained() override;
    void on_stream_closed(ErrorCode code) override;

    template <typename F>
    void call_handler(F&& f);
    void end_response();
    void release_refusal();
    void reject(int status, const char* reason);
    void abort_with(http::AbortReason reason);

    void count_memory(std::size_t output_bytes);

    // This function and the next four are parts of check(), and have the same kind of result.
    Instant check_body(Instant now);

    Instant check_reader(Instant now);
    Instant check_held_refusal(Instant now);
    Instant check_held_end(Instant now);
    Instant check_linger(Instant now);

    struct State {
        std::uint64_t body_bytes_max = 0;  // 0 = none
        std::size_t field_bytes = 0;       // of head and trailers
        std::size_t drain_bytes = 0;       // see drain_before_refusal()
        std::uint32_t number = 0;
        Instant output_since{};  // of the oldest unsent bytes
        std::optional<http::AbortReason> aborted;
        std::optional<http::Linger> linger;  // after an early response

        // This is set while end_early() holds END_STREAM back. Each progress of the upload renews the time.
        std::optional<Instant> end_held_since;

        http::DisabledTimeouts disabled{.request_idle = false, .request_rate = false};
        bool receiving = false;  // the handler wants more body
        bool awaits_continue = false;
        bool keeps_receiving = false;
        bool bodiless = false;
        bool evicted = false;
        bool in_callback = false;
        bool blocked_notified = false;
    };
    ServerConnection* connection_ = nullptr;
    State state_;
    FixedCharge fixed_charge_;
    Charge charge_;
    Watched watched_{*this};
    RateMonitor body_rate_;
    RateMonitor reader_rate_;
};

}  // namespace outrider::http2
