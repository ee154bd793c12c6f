// Implements membership changes, the removal of this node, and the transfer of leadership.
#include <utility>

#include "base/log.h"
#include "control/node/environment/identity.h"
#include "control/node/node.h"

namespace outrider::node {
namespace {

// The refusal for a kind of membership change that this version does not know. The peer protocol has no code
// for that case. kTooManyMembers is used instead, because the follower does not retry it.
constexpr raft::Refusal kUnsupportedChange = raft::Refusal::kTooManyMembers;

// Raft stores only an address for each member, so the promotion flag is encoded in that string
// (environment/identity.h).
bool wants_promotion(const raft::Member& member) {
    return parse_member_address(member.address).promote;
}

}  // namespace

void Node::change_members(Request& request, raft::ChangeMembership change) {
    RequestTable::Entry entry;
    entry.change = std::move(change);
    add(request, Kind::kMembers, std::move(entry));
}

// Appends a membership change, if this node leads. A voter is not removed if the remaining connected voters
// would not form a majority.
raft::Outcome Node::append_member_change(raft::ChangeMembership change) {
    if (!leads()) return {.refusal = raft::Refusal::kNotLeader};
    if (change.kind == raft::ChangeMembership::Kind::kRemove && members().voter(change.node)) {
        std::size_t voters = 0;
        std::size_t connected = 0;
        for (const raft::Member& member : members().members) {
            if (!member.voter || member.id == change.node) continue;
            ++voters;
            if (member.id == identity_.node || peers_->connected(member.id)) ++connected;
        }
        if (connected < voters / 2 + 1) return {.refusal = raft::Refusal::kTooFewVoters};
    }

    raft::Effects effects = core_->step(loop_.now(), std::move(change));
    const raft::Outcome outcome = *effects.outcome;
    carry_out(std::move(effects));
    schedule_turn();
    return outcome;
}

void Node::begin_change(std::uint64_t sequence, RequestTable::Entry& entry) {
    if (leads()) {
        on_change_outcome(sequence, append_member_change(entry.change));
        return;
    }

    outgoing_.Clear();
    proto::MemberAsk& ask = *outgoing_.mutable_member_ask();
    ask.set_sequence(sequence);
    ask.set_kind(static_cast<std::uint32_t>(entry.change.kind));
    ask.set_node(entry.change.node.value);
    ask.set_address(entry.change.address);
    peers_->send(core_->leader(), outgoing_);
}

void Node::on_change_outcome(std::uint64_t sequence, const raft::Outcome& outcome) {
    RequestTable::Entry* entry = requests_.find(sequence);
    if (entry == nullptr) return;
    if (outcome.refusal == raft::Refusal::kNone) {
        entry->index = outcome.first_index;
        entry->term = outcome.term;
        complete_member_changes();
    } else if (is_transient(outcome.refusal)) {
        park(sequence, *entry);
    } else {
        requests_.take(sequence)->request->on_members(outcome.refusal);
    }
}

void Node::on_member_ask(raft::NodeId from, const proto::MemberAsk& ask) {
    raft::ChangeMembership change;
    change.kind = static_cast<raft::ChangeMembership::Kind>(ask.kind());
    change.node = {ask.node()};
    change.address = ask.address();
    const bool is_known_kind =
        ask.kind() <= static_cast<std::uint32_t>(raft::ChangeMembership::Kind::kUpdate);
    const raft::Outcome outcome = is_known_kind ? append_member_change(std::move(change))
                                                : raft::Outcome{.refusal = kUnsupportedChange};

    outgoing_.Clear();
    proto::MemberTell& tell = *outgoing_.mutable_member_tell();
    tell.set_sequence(ask.sequence());
    tell.set_refusal(static_cast<std::uint32_t>(outcome.refusal));
    tell.set_index(outcome.first_index.value);
    tell.set_term(outcome.term.value);
    peers_->send(from, outgoing_);
    schedule_turn();
}

// Tells `from` that it was removed, if it is not a member. A removed node receives no more log entries, not
// even the entry that removes it. The leader therefore responds to any Raft message from a non-member with a
// MemberTell whose sequence is 0. The message includes the term, so that a newly added node can ignore a
// stale leader that does not know about the addition.
void Node::tell_if_removed(raft::NodeId from) {
    const bool is_committed = core_->log().configuration_index() <= core_->commit_index();
    if (!leads() || !is_committed || members().find(from) != nullptr) return;

    outgoing_.Clear();
    proto::MemberTell& tell = *outgoing_.mutable_member_tell();
    tell.set_refusal(static_cast<std::uint32_t>(raft::Refusal::kNotMember));
    tell.set_term(core_->term().value);
    peers_->send(from, outgoing_);
    schedule_turn();
}

void Node::on_removed() {
    if (retired_) return;
    log_warning("this node was removed from the cluster");
    retired_ = true;

    // Complete any request to remove this node now, because the node may never receive and apply that entry.
    for (const std::uint64_t sequence : requests_.of_kind(Kind::kMembers)) {
        const RequestTable::Entry* entry = requests_.find(sequence);
        if (entry == nullptr || entry->change.kind != raft::ChangeMembership::Kind::kRemove) continue;
        if (entry->change.node != identity_.node) continue;
        requests_.take(sequence)->request->on_members(raft::Refusal::kNone);
    }

    // Stop only after a delay. A leader that removed itself must still notify its peers and respond
    // to its clients.
    loop_.schedule(removal_timer_, settings_.election_timeout);
}

void Node::stop_after_removal() {
    fail(
        "this node was removed from the cluster, so its data directory can no longer be used. To use the "
        "node again, empty the directory and add the node as a new member (outrider ctl member add)",
        End::kPermanent);
}

void Node::on_member_tell(const proto::MemberTell& tell) {
    const bool removed = tell.sequence() == 0 &&
                         tell.refusal() == static_cast<std::uint32_t>(raft::Refusal::kNotMember) &&
                         tell.term() >= core_->term().value;
    if (removed) {
        if (is_member_ || members().find(identity_.node) != nullptr) on_removed();
        is_member_ = false;
        return;
    }

    const RequestTable::Entry* entry = requests_.find(tell.sequence());
    if (entry == nullptr || entry->kind != Kind::kMembers) return;
    raft::Outcome outcome;
    outcome.refusal = static_cast<raft::Refusal>(tell.refusal());
    outcome.first_index = {tell.index()};
    outcome.term = {tell.term()};
    on_change_outcome(tell.sequence(), outcome);
}

// Completes the requests whose change this node has applied. If a new leader overwrote a change, its request
// is already gone: refuse_sent_before() failed it when that leader's first entry was applied.
void Node::complete_member_changes() {
    for (const std::uint64_t sequence : requests_.of_kind(Kind::kMembers)) {
        const RequestTable::Entry* entry = requests_.find(sequence);
        if (entry == nullptr || entry->index == raft::LogIndex{}) continue;
        if (entry->index.value > store_->applied_index()) continue;
        requests_.take(sequence)->request->on_members(raft::Refusal::kNone);
    }
}

// Promotes learners that were added as voters and have caught up.
void Node::promote_caught_up_learner() {
    if (!leads()) return;
    for (const raft::Member& member : members().members) {
        if (member.voter || !wants_promotion(member)) continue;
        if (!core_->caught_up(member.id)) continue;
        step(raft::ChangeMembership{raft::ChangeMembership::Kind::kPromote, member.id, {}});
        return;  // one at a time
    }
}

void Node::handover(std::function<void()> done) {
    const raft::Progress* best = nullptr;
    for (const raft::Progress& peer : core_->peers()) {
        if (!members().voter(peer.id()) || !peers_->connected(peer.id())) continue;
        if (best == nullptr || peer.match() > best->match()) best = &peer;
    }
    if (!leads() || best == nullptr) {
        done();
        return;
    }

    on_handed_over_ = std::move(done);
    log_info("handing over leadership to {}", peers_->status(best->id()).name);
    loop_.schedule(handover_deadline_, settings_.election_timeout);
    step(raft::TransferLeadership{best->id()});
}

void Node::on_handover_deadline() {
    const auto done = std::exchange(on_handed_over_, nullptr);
    if (done) done();
}

void Node::request_contacts() {
    contact_tracker_.ask_voters(members());
    schedule_turn();
}

}  // namespace outrider::node
