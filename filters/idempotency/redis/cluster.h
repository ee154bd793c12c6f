// What a store needs to know about Redis Cluster: hash tags, redirects and the list of nodes. Pure.
//
// All keys of a store share one hash tag, and so one slot and one master, because a script reads several
// keys.
//
// While a slot migrates, its keys are spread over two nodes. A script would abort halfway on the source, and
// would take the source's keys for absent on the target. So each script declares a key that never exists
// (redis/scripts.h). The source then replies ASK or TRYAGAIN, and the target TRYAGAIN, before the script
// starts. No script runs until one node has the whole slot again.
//
// Source: "Redis cluster specification", sections "Hash tags" and "Redirection and resharding".
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include <hiredis/hiredis.h>

#include "config/text/values.h"

namespace outrider::idempotency {

// Returns a prefix whose keys all have the same slot. Sidecars share keys by it, so it is a stored format.
std::string with_hash_tag(std::string_view prefix);

struct RedisRedirect {
    config::HostPort server;
    bool asking = false;  // the server imports the slot
    friend bool operator==(const RedisRedirect&, const RedisRedirect&) = default;
};

// Reads MOVED, ASK or TRYAGAIN from the server `from`, which has not executed the command. `asking` says
// whether ASKING preceded the command. TRYAGAIN redirects to the same server.
std::optional<RedisRedirect> read_redirect(const redisReply& reply, const config::HostPort& from,
                                           bool asking);

inline constexpr std::size_t kClusterNodesMax = 64;

// Reads the masters and replicas from a reply to CLUSTER SLOTS, at most kClusterNodesMax. Any other reply has
// none.
std::vector<config::HostPort> read_cluster_nodes(const redisReply& reply, const config::HostPort& from);

}  // namespace outrider::idempotency
