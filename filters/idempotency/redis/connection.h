// One connection to Redis or to a Sentinel, in plain text or with TLS. hiredis only parses the replies.
//
// The commands of one loop turn are sent in one write at its end.
//
// Invariants
//   * Each command gets one reply, in order. A reply without a command breaks the connection.
//   * on_broken() comes last, at most once, and never after the destructor.
//   * Callbacks run inside a Loop::Event, never from within a call, and may destroy the connection.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include <hiredis/hiredis.h>

#include "base/result.h"
#include "base/tls/options.h"
#include "base/uv/loop.h"

namespace outrider::idempotency {

struct RedisAddress {
    std::string ip;  // a literal
    std::uint16_t port = 0;
    std::string text() const;  // ip:port
};

struct FreeRedisReply {
    void operator()(redisReply* reply) const { freeReplyObject(reply); }
};
using RedisReply = std::unique_ptr<redisReply, FreeRedisReply>;

// hiredis allocates an array as soon as it is announced, and frees nested arrays by recursion. So this reader
// refuses arrays that are longer or deeper than any that we ask for. hiredis reports that as a lack of
// memory.
using RedisReader = std::unique_ptr<redisReader, void (*)(redisReader*)>;
RedisReader make_redis_reader();

class RedisConnection {
  public:
    class Listener {
      public:
        // With TLS, the server's certificate has been verified.
        virtual void on_connected() = 0;
        // Delivers the reply to the oldest outstanding command.
        virtual void on_reply(RedisReply reply) = 0;
        // A message of a subscription: the kind ("subscribe", "message", …) and the channel.
        virtual void on_channel(std::string_view kind, std::string_view channel) = 0;
        virtual void on_broken(const std::string& why) = 0;

      protected:
        ~Listener() = default;
    };

    static constexpr std::size_t kReplyBytesMax = std::size_t{32} << 20;
    // A thread that was stalled runs its timers before it reads the replies that have arrived. So a timeout
    // counts only after this further delay, during which the loop polls at least once.
    static constexpr Duration kReadDelay = std::chrono::milliseconds(1);

    // Begins to connect; on_connected() or on_broken() follows. The caller limits the time.
    static Result<std::unique_ptr<RedisConnection>> open(uv::Loop& loop, const RedisAddress& to,
                                                         const tls::Options& tls, Listener& listener);
    ~RedisConnection();
    RedisConnection(const RedisConnection&) = delete;
    RedisConnection& operator=(const RedisConnection&) = delete;

    // Returns a likely cause to append to the message about a connect timeout. It may be empty.
    static std::string timeout_hint(bool uses_tls);

    // Sends a command that is encoded in Redis's protocol. Call it only after on_connected().
    void command(std::string_view formatted);
    // Sends SUBSCRIBE or UNSUBSCRIBE; on_channel() follows. The connection must send no other command
    // afterwards.
    void channel_command(std::string_view formatted);

    std::uint64_t writes() const;  // batches of commands

  private:
    class Stream;
    explicit RedisConnection(Stream* stream) : stream_(stream) {}

    Stream* const stream_;  // the loop frees it
};

}  // namespace outrider::idempotency
