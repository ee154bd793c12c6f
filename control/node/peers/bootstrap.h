// Decides when a node that begins with an empty log may take part in consensus. Pure.
//
// A node cannot tell whether its log is empty because it is new or because its data was lost. Peers that have
// seen it before can (control/node/environment/known_logs.h). So before its first vote, acknowledgement or
// campaign, the node waits for two conditions:
//   * Every other founder has accepted its handshake, or was unreachable.
//   * The accepting peers and this node form a majority.
// A peer that remembers a different log rejects the handshake, and this node stops. So does a peer in another
// cluster, which may have been restored or bootstrapped from a longer list since, unless this node is
// restored itself. The first start needs no more nodes than any election, and waits for a missing node for
// one connection attempt.
//
// One risk remains. A wiped node rejoins if it forms a majority with nodes that never saw its old log, while
// all nodes that did are unreachable. A write that only those nodes hold can then be lost. With three nodes:
// the first had never run when the second was wiped, and the third is down. When a node that knows the old
// log returns, it still rejects the wiped node, which then stops.
#pragma once

#include <cstddef>
#include <set>

#include "control/node/environment/log_records.h"
#include "control/raft/types.h"

namespace outrider::node {

// Returns whether this founder's log shows no vote or acknowledgement, which peers may contradict.
bool needs_bootstrap(const Identity& identity, const LogReplay::State& state);

class Bootstrap {
  public:
    Bootstrap(const raft::Configuration& founders, raft::NodeId self);

    // The peer has accepted this node's handshake. A member that is not a founder counts too.
    void accepted_by(raft::NodeId peer);
    // A connection attempt to the peer has failed.
    void not_reached(raft::NodeId peer);

    bool done() const { return unasked_.empty() && accepted_by_.size() >= needed_; }

  private:
    std::set<raft::NodeId> unasked_;
    std::set<raft::NodeId> accepted_by_;
    std::size_t needed_;
};

}  // namespace outrider::node
