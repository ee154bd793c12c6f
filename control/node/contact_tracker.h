// Finds out which voters can reach each other, which decides whether a node is ready (readiness.h).
//
// A node knows only its own connections. So it sends a ContactsRequest to the voters. Each voter's
// ContactsResponse lists the members to which that voter has a working connection.
// Consensus uses none of this.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "base/time.h"
#include "control/node/environment/environment.h"
#include "control/node/readiness.h"
#include "control/raft/types.h"

namespace outrider::node {

class ContactTracker {
  public:
    // `peers` must outlive the tracker. The tracker only queues frames there, and its owner flushes them.
    ContactTracker(raft::NodeId self, NodePeers& peers) : self_(self), peers_(peers) {}

    // Sends a ContactsRequest to each other voter that is connected.
    void ask_voters(const raft::Configuration& members);

    // Responds to a peer's ContactsRequest.
    void on_request(raft::NodeId from, const raft::Configuration& members);

    // Remembers a peer's response until on_peer_lost(). A list above raft::kMembersMax is ignored.
    void on_response(raft::NodeId from, const proto::ContactsResponse& response);

    void on_peer_lost(raft::NodeId peer) { heard_by_.erase(peer); }

    // Tracks since when the node has had no leader. `leader` is kNoNode if none is known.
    void on_leader(Instant now, raft::NodeId leader);

    // Returns what is known now about each voter among `members`.
    Contacts contacts(const raft::Configuration& members, raft::NodeId leader) const;

  private:
    const raft::NodeId self_;
    NodePeers& peers_;
    std::optional<Instant> leader_lost_at_;

    // Maps each peer to the members in its last response.
    std::map<raft::NodeId, std::vector<raft::NodeId>> heard_by_;
};

}  // namespace outrider::node
