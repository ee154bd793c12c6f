// Decides the identity of a node and which data it may open. Pure.
//
// Ids are derived from names. All initial members (founders) have the same list of peers, so they know each
// other's ids without talking. Clusters bootstrapped from different lists have different ids and reject each
// other. A node that joins later gets its id from the cluster.
//
// A member's address in the Raft configuration is "NAME=HOST:PORT". A leading '+' marks a learner that is
// promoted as soon as it has caught up. NAME is empty for an added node that has not reported its name.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "config/settings/control.h"
#include "control/node/environment/log_records.h"
#include "control/raft/types.h"

namespace outrider::node {

// The parsed form of raft::Member::address.
struct MemberAddress {
    std::string name;
    std::string peer;  // host:port
    bool promote = false;
};

// These convert to and from the text described above. Parsing never fails: a text without '=' has no name.
std::string to_string(const MemberAddress& address);
MemberAddress parse_member_address(std::string_view text);

// Derives a cluster's id, which is never 0, from its name and its founders. `origin` is 0 for a new cluster.
// For a restored cluster, `origin` derives from the backup and its new revision.
std::uint64_t cluster_id_of(const config::ControlSettings& settings, std::uint64_t origin = 0);

// Returns the id of the founder with this name.
raft::NodeId node_id_of(std::uint64_t cluster_id, std::string_view name);

// Returns an id for an added member. The random `salt` makes a collision with a present or past id unlikely.
raft::NodeId added_node_id(std::uint64_t cluster_id, std::string_view peer, std::uint64_t salt);

// Returns the identity of a founder that begins with an empty disk. `origin` is as in cluster_id_of().
Identity bootstrap_identity(const config::ControlSettings& settings, std::uint64_t origin = 0);

// Checks that a node with these settings may open data with this identity. `known` is the log's latest
// configuration. The error tells the operator what to do.
Result<void> check_identity(const config::ControlSettings& settings, const Identity& identity,
                            const raft::Configuration& known);

}  // namespace outrider::node
