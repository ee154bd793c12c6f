// One connection to Redis: hiredis's asynchronous context on our loop.
//
// The commands of one loop turn are sent in one write at its end. hiredis requests writability after each
// command; this class takes that as a request to flush. The socket is polled for writability only while the
// kernel has not accepted everything.
//
// hiredis aborts the process (assert) on an unsolicited reply that is not an error. This class checks for
// such a reply before each read and after each reply, and closes the connection instead.
//
// Invariants
//   * Each command gets one reply, in order. on_broken() comes last, at most once, and never after the
//     destructor.
//   * Callbacks run inside a Loop::Event, never from within a call, and may destroy the connection.
//   * The process ignores SIGPIPE, because hiredis writes with write(2).
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include <hiredis/async.h>

#include "base/result.h"
#include "base/uv/loop.h"

namespace outrider::idempotency {

struct RedisAddress {
    std::string ip;  // a literal
    std::uint16_t port = 0;
    std::string text() const;  // ip:port
};

class RedisConnection {
  public:
    class Listener {
      public:
        virtual void on_connected() = 0;
        // Delivers the reply to the oldest outstanding command. `reply` is valid during the call.
        virtual void on_reply(const redisReply& reply) = 0;
        // A message of a subscription: the kind ("subscribe", "message", …) and the channel.
        virtual void on_channel(std::string_view kind, std::string_view channel) = 0;
        virtual void on_broken(const std::string& why) = 0;

      protected:
        ~Listener() = default;
    };

    static constexpr std::size_t kReplyBytesMax = std::size_t{32} << 20;

    // Begins to connect; on_connected() or on_broken() follows.
    static Result<std::unique_ptr<RedisConnection>> open(uv::Loop& loop, const RedisAddress& to,
                                                         Listener& listener);
    ~RedisConnection();
    RedisConnection(const RedisConnection&) = delete;
    RedisConnection& operator=(const RedisConnection&) = delete;

    // Sends a command that is encoded in Redis's protocol. Call it only after on_connected().
    void command(std::string_view formatted);
    // Sends SUBSCRIBE or UNSUBSCRIBE; on_channel() follows. The connection must send no other command
    // afterwards.
    void channel_command(std::string_view formatted);

    // Reads pending input. Call it before declaring a timeout.
    void read_now();

    std::uint64_t writes() const;  // write(2) calls

  private:
    class Bridge;
    explicit RedisConnection(std::shared_ptr<Bridge> bridge) : bridge_(std::move(bridge)) {}

    std::shared_ptr<Bridge> bridge_;
};

}  // namespace outrider::idempotency
