// What a store needs to know about Redis Cluster: hash tags, redirects and the table of slots. Pure.
//
// While a slot migrates, its entries are spread over two nodes. Either node starts a script only if it has
// all the entries that the script declares, and each script declares at least two. Otherwise the node replies
// ASK or TRYAGAIN. So no script takes an entry for absent that is on the other node.
//
// Source: "Redis cluster specification", sections "Hash tags" and "Redirection and resharding".
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include <hiredis/hiredis.h>

#include "config/text/values.h"

namespace outrider::idempotency {

inline constexpr std::size_t kRedisSlots = 16384;

std::uint16_t hash_slot(std::string_view name);
bool has_hash_tag(std::string_view name);
// Returns a prefix whose keys all have the same slot, as version 0.3 chose it (redis/format.h).
std::string with_hash_tag(std::string_view prefix);

struct RedisRedirect {
    config::HostPort server;
    bool asking = false;  // the server imports the slot
    friend bool operator==(const RedisRedirect&, const RedisRedirect&) = default;
};

// Reads MOVED or ASK from the server `from`, which has not executed the command.
std::optional<RedisRedirect> read_redirect(const redisReply& reply, const config::HostPort& from);

inline constexpr std::size_t kClusterNodesMax = 64;

struct RedisSlots {
    struct Range {
        std::uint16_t first = 0;
        std::uint16_t last = 0;  // inclusive
        config::HostPort master;
    };
    // The ranges have at most kRedisSlots slots together.
    std::vector<Range> ranges;
    // These are masters and replicas, at most kClusterNodesMax.
    std::vector<config::HostPort> nodes;
};

// Reads a reply to CLUSTER SLOTS. Any other reply has no ranges.
RedisSlots read_cluster_slots(const redisReply& reply, const config::HostPort& from);

}  // namespace outrider::idempotency
