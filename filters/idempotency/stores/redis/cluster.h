// Computes the hash slots of Redis Cluster, and parses its redirects and its table of slots. The code does no
// I/O; redis/router.h acts on the results.
//
// While a slot migrates, its entries are spread over two nodes. Either node starts a script only if it has
// all the entries that the script declares, and otherwise replies ASK or TRYAGAIN. That rule holds for two or
// more entries, and each script declares at least two. So a script never mistakes an entry on the other node
// for an absent one.
//
// Source: "Redis cluster specification", sections "Hash tags" and "Redirection and resharding".
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include <hiredis/hiredis.h>

#include "base/time.h"
#include "config/text/values.h"

namespace outrider::idempotency {

inline constexpr std::size_t kRedisSlots = 16384;

// Returns the slot of the entry with this name, which is below kRedisSlots.
std::uint16_t hash_slot(std::string_view name);

// Returns true if `name` has a hash tag: a text in braces that alone determines the slot.
bool has_hash_tag(std::string_view name);

// Adds a hash tag to `prefix` unless it has one. The name of the store's marker depends on this.
std::string with_hash_tag(std::string_view prefix);

struct RedisRedirect {
    config::HostPort server;

    // This is true for ASK: the server is still importing the slot, and ASKING must precede the command.
    bool asking = false;

    friend bool operator==(const RedisRedirect&, const RedisRedirect&) = default;
};

// Parses a MOVED or ASK error from the server `from`, which has not executed the command. Returns nullopt for
// any other reply, and for an unusable address.
std::optional<RedisRedirect> read_redirect(const redisReply& reply, const config::HostPort& from);

inline constexpr std::size_t kClusterNodesMax = 64;

// Says which master serves which slots.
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

    // These are the random ids of the masters and replicas.
    std::set<std::string> ids;
};

// Distinguishes the nodes of a store's cluster from unrelated Redis servers, which can take over their
// addresses when pods move. A server belongs to the cluster if its table has the id of any known node.
class RedisMembership {
  public:
    // If only unrelated servers respond for this long, the cluster has been rebuilt. Each link retries
    // sooner.
    static constexpr Duration kRebuiltAfter = std::chrono::seconds(5);

    // Takes the ids in a server's table, and returns true if that server may be used.
    bool admits(const std::set<std::string>& ids, Instant now);

  private:
    std::set<std::string> known_;
    std::optional<Instant> only_unknown_nodes_since_;
};

// Parses the reply of the server `from` to CLUSTER SLOTS, and skips malformed ranges. For any other reply the
// result is empty.
RedisSlots read_cluster_slots(const redisReply& reply, const config::HostPort& from);

}  // namespace outrider::idempotency
