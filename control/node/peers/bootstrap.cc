#include "control/node/peers/bootstrap.h"

namespace outrider::node {

bool needs_bootstrap(const Identity& identity, const LogReplay::State& state) {
    const raft::Configuration& founders = *identity.founders;
    // This is the hard state of a node that has never voted. Its term is the snapshot's term, which is
    // nonzero if the cluster was restored from a backup.
    const raft::HardState begin{state.snapshot.term, raft::kNoNode};
    return founders.voter(identity.node) && founders.voters() > 1 && state.entries.empty() &&
           state.hard_state == begin && *state.snapshot.configuration == founders;
}

Bootstrap::Bootstrap(const raft::Configuration& founders, raft::NodeId self)
    : acceptances_needed_(founders.voters() / 2) {
    for (const raft::Member& member : founders.members) {
        if (member.id != self) untried_.insert(member.id);
    }
}

void Bootstrap::accepted_by(raft::NodeId peer) {
    untried_.erase(peer);
    accepted_by_.insert(peer);
}

void Bootstrap::not_reached(raft::NodeId peer) {
    untried_.erase(peer);
}

}  // namespace outrider::node
