// One thread's link to the Redis of a store. It resolves, connects and handshakes, and reconnects whenever
// the connection breaks.
//
// Connecting resolves the address (redis/finder.h), opens TCP or TLS, and handshakes (redis/handshake.h)
// within connect_timeout. Calls are then pipelined. A failed connect is retried after a random part of 50 ms,
// 100 ms … 2 s ("full jitter", Brooker, "Exponential backoff and jitter"), with the next known server.
//
// A connection counts as broken when its oldest call is older than twice the operation_timeout (at least 200
// ms). A merely slow connection is kept, because its late replies reveal which claims were made.
//
// Sentinel. The link leaves a server as soon as the store's master changes (redis/master.h).
//
// Cluster. All keys are in one slot (redis/cluster.h), so the whole link follows a redirect. It holds the
// redirected and the new calls, waits for the outstanding replies, connects to the named node, and sends the
// held calls in their order. It stays ready() meanwhile, but goes down if a held call would time out.
//
// Replicas. The link holds a reply that needs_replicas() until a later WAIT has counted wait_replicas. WAIT
// covers all earlier writes of its connection, and blocks all later commands. So only one WAIT is in flight,
// and it ends after half the operation_timeout. Replays thus succeed even while a replica is down.
// After replicas were missing, a brief WAIT each second notices their return, also without any call.
//
// Invariants
//   * An accepted call ends with exactly one of on_reply() and on_lost(), unless the link is destroyed.
//     on_timeout() comes at most once before that. No callback runs from within submit() or destroys the
//     link.
//   * A command is sent again only after Redis has refused it with a redirect.
//   * At most kOutstandingMax calls and kOutstandingBytes are outstanding; a single call may be larger.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <string>

#include "base/random.h"
#include "filters/idempotency/redis/cluster.h"
#include "filters/idempotency/redis/connection.h"
#include "filters/idempotency/redis/error.h"
#include "filters/idempotency/redis/finder.h"
#include "filters/idempotency/redis/handshake.h"
#include "filters/idempotency/redis/master.h"
#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {

class RedisCall {
  public:
    virtual ~RedisCall() = default;
    // Delivers the reply, perhaps long after on_timeout(). The callback may submit again.
    virtual void on_reply(std::unique_ptr<RedisCall> self, const redisReply& reply) = 0;
    // No reply came within operation_timeout.
    virtual void on_timeout() = 0;
    // No reply will come, and Redis may or may not have executed the command.
    virtual void on_lost(std::unique_ptr<RedisCall> self) = 0;
    // True if the reply reports a write that must survive a fail-over. If too few replicas confirm the write
    // within operation_timeout, the call gets on_lost() instead of the reply.
    virtual bool needs_replicas(const redisReply& /*reply*/) const { return false; }
};

class RedisLink final : private RedisConnection::Listener, private Timer {
  public:
    static constexpr std::size_t kOutstandingMax = 10'000;
    static constexpr std::size_t kOutstandingBytes = std::size_t{64} << 20;

    class Listener {
      public:
        virtual void on_link_up() = 0;
        virtual void on_link_down() {}
        // The first connect attempt has succeeded or failed. This comes before on_link_up().
        virtual void on_link_tried() {}
        virtual void on_channel(std::string_view /*kind*/, std::string_view /*channel*/) {}

      protected:
        ~Listener() = default;
    };

    enum class Use : std::uint8_t { kCommands, kChannels };  // kChannels: subscriptions, no scripts

    // Starts connecting. `master` and `error_log` must outlive the link.
    RedisLink(uv::Loop& loop, const config::StoreSettings& settings, RedisMaster& master,
              RedisErrorLog& error_log, Listener& listener, Use use);
    ~RedisLink() override;

    bool ready() const { return up_; }
    // Writes commands with the prefix that this link's server needs. It may change until the link is ready.
    const RedisScripts& scripts() const { return scripts_; }
    // Returns false and leaves `call` untouched if the link is down or too many calls are outstanding.
    bool submit(std::unique_ptr<RedisCall>& call, std::string_view command);
    // Sends a subscription command on a ready kChannels link.
    void channel_command(std::string_view command);

    // Call this for an error reply. The link logs the error, and some errors close the connection.
    void on_error(RedisError kind, std::string_view error);

    std::uint64_t writes() const { return connection_ != nullptr ? connection_->writes() : 0; }
    // This changes with each connection, also after a redirect. A SCAN's cursor is valid for only one server.
    std::uint64_t connections() const { return connections_; }
    std::size_t outstanding() const { return calls_.size() + held_.size() + unconfirmed_.size(); }

  private:
    // kLeaving: a redirect has come, and the remaining replies have not.
    enum class State : std::uint8_t { kFinding, kConnecting, kReady, kLeaving, kBackoff };
    struct PendingCall {
        std::unique_ptr<RedisCall> call;  // null for a WAIT
        Instant at{};
        std::size_t bytes = 0;
        bool overdue = false;
        std::string command{};  // only in a cluster
        RedisReply reply{};     // while unconfirmed
    };
    // Limits the time that the link takes to follow a redirect.
    struct MoveTimer final : Timer {
        explicit MoveTimer(RedisLink& of) : link(of) {}
        void on_timeout(Instant) override { link.fail(RedisError::kMoving, {}); }
        RedisLink& link;
    };
    struct ReplicaTimer final : Timer {
        explicit ReplicaTimer(RedisLink& of) : link(of) {}
        void on_timeout(Instant) override { link.probe_replicas(); }
        RedisLink& link;
    };

    void find();
    void on_master_changed();
    void connect(const RedisAddress& to);
    void continue_handshake();
    void on_handshake_reply(const redisReply& reply);
    void become_ready();
    void tried();
    void disconnect(Duration until_next);
    // Handles a broken connection or a failed connect.
    void fail(RedisError kind, std::string_view error);

    void send(PendingCall pending, std::string_view command);
    void deliver(PendingCall pending, const redisReply& reply);
    void lose(PendingCall pending);

    void on_redirect(PendingCall pending, const redisReply& reply, RedisRedirect redirect);
    void follow_redirect();

    void wait_for_replicas();
    void probe_replicas();
    void send_wait(Duration limit);
    void on_wait_reply(const redisReply& reply);

    Duration broken_after() const;
    Instant next_deadline() const;
    void arm();
    void expire_calls(Instant now);

    void on_connected() override { continue_handshake(); }
    void on_reply(RedisReply reply) override;
    void on_channel(std::string_view kind, std::string_view channel) override {
        failures_ = 0;
        listener_.on_channel(kind, channel);
    }
    void on_broken(const std::string& why) override { fail(RedisError::kUnreachable, why); }
    void on_timeout(Instant now) override;

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    RedisMaster& master_;
    RedisErrorLog& error_log_;
    Listener& listener_;
    Use use_;
    RedisMaster::Subscription subscription_;
    RedisFinder finder_;
    Random random_;
    RedisScripts scripts_;
    State state_ = State::kBackoff;
    bool up_ = false;
    config::HostPort server_;  // unless in kBackoff
    std::string where_;        // for the log
    std::unique_ptr<RedisConnection> connection_;
    std::optional<RedisHandshake> handshake_;  // in kConnecting

    std::deque<PendingCall> calls_;  // sent, in order
    std::size_t overdue_ = 0;        // counts the oldest calls_
    std::size_t pending_bytes_ = 0;
    std::optional<Instant> expired_at_;  // during kReadDelay

    bool cluster_ = false;
    std::optional<RedisRedirect> redirect_;
    unsigned redirects_ = 0;        // since the last handshake
    std::deque<PendingCall> held_;  // for the next node
    std::size_t redirected_ = 0;    // counts the oldest held_
    MoveTimer move_timer_{*this};

    std::deque<PendingCall> unconfirmed_;
    bool waiting_ = false;           // a WAIT is in flight
    bool replicas_missing_ = false;  // until a WAIT succeeds
    ReplicaTimer replica_timer_{*this};

    bool error_reported_ = false;  // reported while ready
    bool tried_ = false;
    std::uint64_t connections_ = 0;
    unsigned failures_ = 0;  // consecutive; a reply resets it
};

}  // namespace outrider::idempotency
