// One thread's link to one server of a store. It resolves, connects and handshakes, and reconnects whenever
// the connection breaks.
//
// Connecting resolves the address (redis/finder.h), opens TCP or TLS, and handshakes (redis/handshake.h)
// within connect_timeout. Calls are then pipelined. A failed connect is retried after a random part of 50 ms,
// 100 ms … 2 s ("full jitter", Brooker, "Exponential backoff and jitter"), with the next known server.
//
// A connection counts as broken when its oldest call is older than twice the operation_timeout (at least 200
// ms). A merely slow connection is kept, so that a release follows its claim in order.
//
// Sentinel. The link leaves a server as soon as the store's master changes (redis/master.h).
//
// Passwords. A new password is also sent on the open connection, because a server may close a connection
// whose token has expired. A refused AUTH leaves the earlier login in force.
//
// Replicas. The link holds a reply that needs_replicas until a later WAIT has counted wait_replicas. WAIT
// covers all earlier writes of its connection, and blocks all later commands. So only one WAIT is in flight,
// and it ends after half the operation_timeout. Replays thus succeed even while a replica is down.
// After replicas were missing, a brief WAIT each second notices their return, also without any call.
//
// Invariants
//   * An accepted call gets exactly one callback, unless the link is destroyed. No callback runs from within
//     submit() or destroys the link.
//   * No command is sent twice.
//   * At most kOutstandingMax calls and kOutstandingBytes are outstanding; a single call may be larger.
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/random.h"
#include "filters/idempotency/redis/cluster.h"
#include "filters/idempotency/redis/connection.h"
#include "filters/idempotency/redis/error.h"
#include "filters/idempotency/redis/finder.h"
#include "filters/idempotency/redis/handshake.h"
#include "filters/idempotency/redis/scripts.h"
#include "filters/idempotency/redis/shared.h"

namespace outrider::idempotency {

class RedisTimer final : public Timer {
  public:
    explicit RedisTimer(std::function<void()> due) : due_(std::move(due)) {}

  private:
    void on_timeout(Instant) override { due_(); }
    const std::function<void()> due_;
};

class RedisLink final : private RedisConnection::Listener {
  public:
    static constexpr std::size_t kOutstandingMax = 10'000;
    static constexpr std::size_t kOutstandingBytes = std::size_t{64} << 20;

    // Null means that no reply came within operation_timeout, or that too few replicas confirmed the write.
    // Redis may or may not have executed the command.
    using Done = std::function<void(const redisReply*)>;

    // Starts connecting to a cluster's `node`, or else to what the url names. `changed` is called when the
    // link is ready, and after each failure. `shared` must outlive the link.
    RedisLink(uv::Loop& loop, RedisShared& shared, const std::optional<config::HostPort>& node,
              std::function<void(RedisLink&)> changed);

    bool ready() const { return state_ == State::kReady; }
    // True once the first attempt to connect has succeeded or failed.
    bool tried() const { return tried_; }
    const config::HostPort& server() const { return server_; }
    // Call this only from `changed`, on a link that is ready.
    const RedisHandshake& handshake() const { return *handshake_; }

    // Returns false if the link is down or too many calls are outstanding.
    bool submit(const RedisRequest& request, Done done);
    // Call this for an error reply. The link logs the error, and some errors close the connection.
    void on_error(RedisError kind, std::string_view error);
    // Closes the connection or ends the attempt to connect, and tries the next server.
    void fail(RedisError kind, std::string_view error);
    std::string problem() const { return error_log_.problem(); }

    std::uint64_t writes() const { return connection_ != nullptr ? connection_->writes() : 0; }
    // This is random for each connection. A SCAN's cursor is valid for only one server.
    std::uint64_t connection_id() const { return connection_id_; }
    std::size_t outstanding() const { return calls_.size() + unconfirmed_.size(); }

  private:
    enum class State : std::uint8_t { kConnecting, kReady, kBackoff };
    struct PendingCall {
        Done done{};  // empty after its timeout
        Instant at{};
        std::size_t bytes = 0;
        bool is_wait = false;
        bool needs_replicas = false;
        RedisReply reply{};  // while unconfirmed
    };

    void find();
    void on_master_changed();
    void connect(const RedisAddress& to);
    void on_connect_timeout();
    void on_handshake_reply(const redisReply& reply);
    void become_ready();
    void log_in_again();

    void send(PendingCall pending, std::string_view command);
    void finish(const PendingCall& pending, const redisReply* reply);

    void wait_for_replicas();
    void probe_replicas();
    void send_wait(Duration limit);
    void on_wait_reply(const redisReply& reply);

    Duration broken_after() const;
    Instant next_deadline() const;
    void arm();
    void on_call_deadline();
    void expire_calls(Instant now);

    void on_connected() override;
    void on_reply(RedisReply reply) override;
    void on_channel(std::string_view, std::string_view) override {}
    void on_broken(const std::string& why) override { fail(RedisError::kUnreachable, why); }

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    RedisMaster& master_;
    const bool is_entry_;
    const std::shared_ptr<RedisErrorLog> node_log_;
    RedisErrorLog& error_log_;
    const std::function<void(RedisLink&)> changed_;
    RedisMaster::Subscription subscription_;
    RedisFinder finder_;
    Random random_;
    State state_ = State::kBackoff;
    config::HostPort server_;
    std::string where_;     // for the log
    std::string password_;  // the last one sent
    std::unique_ptr<RedisConnection> connection_;
    std::optional<RedisHandshake> handshake_;  // in kConnecting
    RedisTimer backoff_timer_{[this] { find(); }};
    RedisTimer connect_deadline_{[this] { on_connect_timeout(); }};

    std::deque<PendingCall> calls_;  // sent, in order
    std::size_t overdue_ = 0;        // counts the oldest calls_
    std::size_t pending_bytes_ = 0;
    std::optional<Instant> expired_at_;  // during kReadDelay
    RedisTimer call_deadline_{[this] { on_call_deadline(); }};

    std::deque<PendingCall> unconfirmed_;
    bool waiting_ = false;           // a WAIT is in flight
    bool replicas_missing_ = false;  // until a WAIT succeeds
    RedisTimer replica_timer_{[this] { probe_replicas(); }};

    bool error_reported_ = false;  // reported while ready
    bool tried_ = false;
    std::uint64_t connection_id_ = 0;
    Instant ready_since_{};
    std::size_t attempts_ = 0;
    unsigned failures_ = 0;  // consecutive; a write resets it
};

}  // namespace outrider::idempotency
