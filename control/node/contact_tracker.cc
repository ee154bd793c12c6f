#include "control/node/contact_tracker.h"

#include <cstdint>
#include <utility>

namespace outrider::node {

void ContactTracker::ask_voters(const raft::Configuration& members) {
    proto::Frame frame;
    frame.mutable_contacts_request();
    for (const raft::Member& member : members.members) {
        if (member.voter && member.id != self_) peers_.send(member.id, frame);
    }
}

void ContactTracker::on_request(raft::NodeId from, const raft::Configuration& members) {
    proto::Frame frame;
    proto::ContactsResponse& response = *frame.mutable_contacts_response();
    for (const raft::Member& member : members.members) {
        if (peers_.status(member.id).two_way) response.add_members(member.id.value);
    }
    peers_.send(from, frame);
}

void ContactTracker::on_response(raft::NodeId from, const proto::ContactsResponse& response) {
    if (response.members_size() > static_cast<int>(raft::kMembersMax)) return;

    std::vector<raft::NodeId>& heard = heard_by_[from];
    heard.clear();
    for (const std::uint64_t id : response.members())
        heard.push_back({id});
}

void ContactTracker::on_leader(Instant now, raft::NodeId leader) {
    if (leader != raft::kNoNode) {
        leader_lost_at_.reset();
    } else if (!leader_lost_at_) {
        leader_lost_at_ = now;
    }
}

Contacts ContactTracker::contacts(const raft::Configuration& members, raft::NodeId leader) const {
    Contacts out{.self = self_, .leader = leader, .leader_lost_at = leader_lost_at_};
    for (const raft::Member& member : members.members) {
        if (!member.voter) continue;

        const NodePeers::Status status = peers_.status(member.id);
        Contacts::Voter voter{.id = member.id, .name = status.name, .two_way = status.two_way};
        const auto reported = heard_by_.find(member.id);
        if (reported != heard_by_.end()) voter.hears = reported->second;
        out.voters.push_back(std::move(voter));
    }
    return out;
}

}  // namespace outrider::node
