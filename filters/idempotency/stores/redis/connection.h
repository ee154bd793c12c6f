// One connection to Redis or to a Sentinel, in plain text or with TLS. The connection has no timeouts, and
// does not reconnect; redis/link.h adds both. hiredis only parses the replies.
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
#include "base/uv/socket_address.h"

namespace outrider::idempotency {

struct FreeRedisReply {
    void operator()(redisReply* reply) const { freeReplyObject(reply); }
};
using RedisReply = std::unique_ptr<redisReply, FreeRedisReply>;

// Owns a parser of hiredis.
using RedisReader = std::unique_ptr<redisReader, void (*)(redisReader*)>;

// Returns a parser that refuses replies that are larger or deeper than any that we ask for. hiredis would
// allocate an array as soon as it is announced, and frees nested arrays by recursion. The parser reports a
// refusal as a lack of memory.
RedisReader make_redis_reader();

class RedisConnection {
  public:
    class Listener {
      public:
        // The connection now accepts commands. With TLS, the server's certificate has been verified.
        virtual void on_connected() = 0;

        // Delivers the reply to the oldest outstanding command.
        virtual void on_reply(RedisReply reply) = 0;

        // Delivers an event of a subscription, without its payload. `kind` is Redis's word, such as
        // "subscribe" or "message".
        virtual void on_channel(std::string_view kind, std::string_view channel) = 0;

        // The attempt to connect has failed, or the connection has ended. Outstanding commands get no reply.
        virtual void on_broken(const std::string& why) = 0;

      protected:
        ~Listener() = default;
    };

    // A larger reply breaks the connection.
    static constexpr std::size_t kReplyBytesMax = std::size_t{32} << 20;

    // A thread that was stalled runs its timers before it reads the replies that have arrived. So a timeout
    // counts only after this further delay, during which the loop polls at least once.
    static constexpr Duration kReadDelay = std::chrono::milliseconds(1);

    // Begins to connect; on_connected() or on_broken() follows, and the caller limits the time. Fails if the
    // system refuses at once. `listener` must outlive the connection.
    static Result<std::unique_ptr<RedisConnection>> open(uv::Loop& loop, const uv::SocketAddress& to,
                                                         const tls::Options& tls, Listener& listener);

    ~RedisConnection();
    RedisConnection(const RedisConnection&) = delete;
    RedisConnection& operator=(const RedisConnection&) = delete;

    // Returns a likely cause to append to the message about a connect timeout. It may be empty.
    static std::string timeout_hint(bool uses_tls);

    // Sends a command that is encoded in Redis's protocol. Call it only after on_connected().
    void command(std::string_view formatted);

    // Sends an encoded SUBSCRIBE or UNSUBSCRIBE; on_channel() follows. Do not call command() afterwards.
    void channel_command(std::string_view formatted);

    // Returns the number of writes to the socket. Each write has the commands of one loop turn.
    std::uint64_t writes() const;

  private:
    class Stream;
    explicit RedisConnection(Stream* stream) : stream_(stream) {}

    Stream* const stream_;  // the loop frees it
};

}  // namespace outrider::idempotency
