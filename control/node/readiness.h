// Decides what a node's /ready says. Pure: time is an argument.
//
// A rolling restart stops the next node as soon as this one is ready. So the nodes that remain must be able
// to elect a leader among themselves. A connection to the leader does not prove that: while DNS repeats old
// addresses, two restarted nodes reach the leader and not each other.
//
//   * A node first becomes ready when it has caught up, and talks both ways with every voter that the leader
//     hears. A dead voter therefore delays no node, and neither does a learner.
//   * A node that leads before it is ready cannot vouch for itself. It needs every voter that its followers
//     hear.
//   * From then on the loss of a minority changes nothing, even if it includes the leader. The node is
//     unready while it knows no leader and reaches no majority, or after kElectionsMax election timeouts
//     without a leader.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/time.h"
#include "control/raft/types.h"

namespace outrider::node {

// What a node knows about the voters at one moment.
struct Contacts {
    struct Voter {
        raft::NodeId id{};
        std::string name{};
        bool two_way = false;  // true for the node itself
        std::optional<std::vector<raft::NodeId>> hears{};
    };
    raft::NodeId self{};
    raft::NodeId leader{};
    std::optional<Instant> leader_lost_at{};  // set while no leader is known
    std::vector<Voter> voters{};
};

class Readiness {
  public:
    // Counts election timeouts. An election with several split votes is over by then.
    static constexpr int kElectionsMax = 10;

    explicit Readiness(Duration election_timeout) : leaderless_max_(kElectionsMax * election_timeout) {}

    // True until the node first becomes ready.
    bool starting() const { return starting_; }
    // The starting node has just applied everything that the leader had committed.
    void on_caught_up(const Contacts& contacts);
    // Returns why the node is not ready, or "" if it is ready.
    std::string obstacle(Instant now, const Contacts& contacts) const;

  private:
    std::string missing_contact(const Contacts& contacts) const;

    const Duration leaderless_max_;
    bool caught_up_ = false;
    bool starting_ = true;
};

}  // namespace outrider::node
