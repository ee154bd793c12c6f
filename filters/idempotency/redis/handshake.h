// The first commands of a connection to Redis, and what their replies say about the server. Pure.
//
// One write sends AUTH, SELECT, INFO, CLUSTER SLOTS, SCRIPT LOAD and a probe. The server may refuse INFO and
// CLUSTER SLOTS. The probe is an empty script with two keys that have the store's prefix and never exist:
//   * CROSSSLOT shows that the prefix needs a hash tag, and a second probe has one. Without a tag no claim
//     succeeds on such a server, so the tag hides no key. Other servers keep the prefix as it is.
//   * MOVED, ASK or TRYAGAIN shows that the server does not have the whole slot (redis/cluster.h).
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "filters/idempotency/redis/info.h"
#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {

// An empty `user` is Redis's default user.
std::string auth_command(std::string_view user, std::string_view password);

class RedisHandshake {
  public:
    struct Options {
        bool load_scripts = true;
        bool asking = false;  // an ASK named the server
    };

    // `settings` outlive the handshake.
    RedisHandshake(const config::StoreSettings& settings, config::HostPort server, Options options);

    // Returns the commands that are to be sent now. Call it at the start and after each reply.
    std::vector<std::string> take_commands() { return std::exchange(commands_, {}); }
    // Takes the reply to the oldest command. A failure ends the handshake, and never quotes the password.
    std::optional<RedisFailure> on_reply(const redisReply& reply);
    bool done() const { return steps_.empty(); }

    const std::string& prefix() const { return prefix_; }
    const RedisInfo& info() const { return info_; }
    const std::vector<config::HostPort>& nodes() const { return nodes_; }
    bool cluster() const { return !nodes_.empty() || prefix_ != settings_.prefix; }

  private:
    enum class Step : std::uint8_t { kAuth, kRequired, kOptional, kInfo, kNodes, kProbe };

    void add(Step step, const std::vector<std::string_view>& words);
    void add_probe();
    std::optional<RedisFailure> on_probe_reply(const redisReply& reply);

    const config::StoreSettings& settings_;
    const config::HostPort server_;
    const Options options_;
    std::string prefix_;
    std::vector<std::string> commands_;
    std::deque<Step> steps_;
    RedisInfo info_;
    std::vector<config::HostPort> nodes_;
};

}  // namespace outrider::idempotency
