// The first commands of a connection to Redis, and what their replies say about the server. Pure.
//
// One write sends AUTH, SELECT, INFO, CLUSTER SLOTS, SCRIPT LOAD and a probe. The server may refuse INFO and
// CLUSTER SLOTS. The probe is an empty script with two keys that have the store's prefix and never exist.
// CROSSSLOT or a redirect shows that the server has hash slots, even if it hides their table.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "filters/idempotency/redis/cluster.h"
#include "filters/idempotency/redis/info.h"
#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {

// An empty `user` is Redis's default user.
std::string auth_command(std::string_view user, std::string_view password);

class RedisHandshake {
  public:
    // `settings` outlive the handshake.
    RedisHandshake(const config::StoreSettings& settings, config::HostPort server, std::string_view password);

    // Returns all commands, once.
    std::vector<std::string> take_commands() { return std::exchange(commands_, {}); }
    // Takes the reply to the oldest command. A failure ends the handshake, and never quotes the password.
    std::optional<RedisFailure> on_reply(const redisReply& reply);
    bool done() const { return steps_.empty(); }

    const RedisInfo& info() const { return info_; }
    const RedisSlots& slots() const { return slots_; }
    bool cluster() const { return cluster_; }

  private:
    enum class Step : std::uint8_t { kAuth, kRequired, kInfo, kNodes, kProbe };

    void add(Step step, std::string command);
    std::optional<RedisFailure> on_probe_reply(const redisReply& reply);

    const config::StoreSettings& settings_;
    const config::HostPort server_;
    std::vector<std::string> commands_;
    std::deque<Step> steps_;
    RedisInfo info_;
    RedisSlots slots_;
    bool cluster_ = false;
};

}  // namespace outrider::idempotency
