// One thread's link to the Redis of a store. It resolves, connects and handshakes, and reconnects whenever
// the connection breaks.
//
// The link leaves a server as soon as the store's master changes (redis_master.h).
//
// Connecting resolves the address (redis_finder.h) and opens TCP. One write then sends AUTH, SELECT, ROLE (a
// replica is refused), SCRIPT LOAD and INFO memory (to warn about eviction), all within connect_timeout.
// Calls are then pipelined, and replies come in order. A failed connect is retried after a random part of 50
// ms, 100 ms … 2 s ("full jitter", Brooker, "Exponential backoff and jitter").
//
// A connection counts as broken when its oldest call is older than twice the operation_timeout (at least 200
// ms). A merely slow connection is kept, because its late replies reveal which claims were made.
//
// Invariants
//   * An accepted call ends with exactly one of on_reply() and on_lost(), unless the link is destroyed.
//     on_timeout() comes at most once before that. No callback runs from within submit().
//   * At most kOutstandingMax calls and kOutstandingBytes are outstanding; a single call may be larger.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "base/random.h"
#include "config/settings.h"
#include "filters/idempotency/redis_connection.h"
#include "filters/idempotency/redis_error.h"
#include "filters/idempotency/redis_finder.h"
#include "filters/idempotency/redis_master.h"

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

    bool ready() const { return state_ == State::kReady; }
    // Returns false and leaves `call` untouched if the link is down or too many calls are outstanding.
    bool submit(std::unique_ptr<RedisCall>& call, std::string_view command);
    // Sends a subscription command on a ready kChannels link.
    void channel_command(std::string_view command);

    // Call this for an error reply. The link logs the error, and some errors close the connection.
    void on_error(RedisError kind, std::string_view error);

    std::uint64_t writes() const { return connection_ != nullptr ? connection_->writes() : 0; }
    std::size_t outstanding() const { return calls_.size(); }

  private:
    enum class State : std::uint8_t { kFinding, kConnecting, kReady, kBackoff };
    enum class Step : std::uint8_t { kAuth, kSelect, kRole, kScript, kMemory };
    struct PendingCall {
        std::unique_ptr<RedisCall> call;
        Instant at{};
        std::size_t bytes = 0;
        bool overdue = false;
    };

    void find();
    void on_master_changed();
    void connect();
    void handshake();
    void on_handshake_reply(const redisReply& reply);
    void check_eviction_policy(const redisReply& reply);
    void become_ready();
    void tried();
    // Handles a broken connection or a failed connect.
    void fail(RedisError kind, std::string_view error);
    void arm_for_oldest();
    Duration broken_after() const;

    void on_connected() override { handshake(); }
    void on_reply(const redisReply& reply) override;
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
    State state_ = State::kBackoff;
    config::HostPort server_;  // unless in kBackoff
    std::vector<RedisAddress> addresses_;
    std::string where_;  // for the log
    std::unique_ptr<RedisConnection> connection_;
    std::deque<Step> steps_;
    std::deque<PendingCall> calls_;
    std::size_t pending_bytes_ = 0;
    std::size_t overdue_ = 0;      // counts the oldest calls_
    bool error_reported_ = false;  // reported while ready
    bool tried_ = false;
    unsigned failures_ = 0;  // consecutive; a reply resets it
};

}  // namespace outrider::idempotency
