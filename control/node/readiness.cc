#include "control/node/readiness.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/contains.h"

namespace outrider::node {

void Readiness::on_caught_up(const Contacts& contacts) {
    caught_up_ = true;
    if (contacts.leader != raft::kNoNode && missing_contact(contacts).empty()) starting_ = false;
}

std::string Readiness::obstacle(Instant now, const Contacts& contacts) const {
    if (contacts.leader == raft::kNoNode) {
        const auto reached = std::count_if(contacts.voters.begin(), contacts.voters.end(),
                                           [](const Contacts::Voter& voter) { return voter.two_way; });
        const bool electing = 2 * static_cast<std::size_t>(reached) > contacts.voters.size() &&
                              now < contacts.leader_lost_at.value_or(now) + leaderless_max_;
        return electing && !starting_ ? "" : "no leader is known";
    }

    if (!starting_) return "";
    const std::string missing = caught_up_ ? missing_contact(contacts) : "";
    return missing.empty() ? "catching up with the leader" : missing;
}

std::string Readiness::missing_contact(const Contacts& contacts) const {
    const bool leads = contacts.leader == contacts.self;
    for (const Contacts::Voter& voter : contacts.voters) {
        if (voter.two_way) continue;
        if (voter.id == contacts.leader) return "waiting for a connection with the leader " + voter.name;

        // This node has no connection to the voter. Other nodes, the witnesses, report whether they can reach
        // that voter. If this node is a follower, its witness is the leader. If it is the leader, its
        // witnesses are the connected followers. This node stays unready if a witness can reach the voter, or
        // has not reported yet. Otherwise the voter is presumably down, and does not delay readiness.
        for (const Contacts::Voter& witness : contacts.voters) {
            const bool is_witness = leads ? witness.two_way : witness.id == contacts.leader;
            if (!is_witness || witness.id == contacts.self) continue;
            if (!witness.hears) {
                return fmt::format(
                    "waiting for a connection with {}; {} has not reported whether it can reach that node",
                    voter.name, witness.name);
            }
            if (!contains(*witness.hears, voter.id)) continue;
            return fmt::format(
                "waiting for a connection with {}, which {} can reach; DNS may still have an old address. If "
                "this persists, check control.peers and the network",
                voter.name, witness.name);
        }
    }
    return "";
}

}  // namespace outrider::node
