// Handles the requests of the core's caller: commands, membership changes, leadership transfers and reads.
#include <algorithm>
#include <utility>

#include "control/raft/core.h"
#include "control/raft/quorum.h"

namespace outrider::raft {

Refusal Core::refusal(const Command& command) const {
    if (role_ != Role::kLeader) return Refusal::kNotLeader;
    if (transfer_) return Refusal::kTransferring;
    if (command.data->size() > options_.command_bytes_max.value) return Refusal::kTooLarge;
    if (uncommitted_bytes_ + command.data->size() > options_.uncommitted_bytes_max.value)
        return Refusal::kUncommittedFull;
    return Refusal::kNone;
}

void Core::on(Propose& propose) {
    Outcome outcome{.first_index = log_.last_index() + 1, .term = term()};
    for (Command& command : propose.commands) {
        outcome.refusal = refusal(command);
        if (outcome.refusal != Refusal::kNone) break;
        Entry entry = next_entry(EntryType::kCommand);
        entry.command = std::move(command);
        append_as_leader(std::move(entry));
        ++outcome.accepted;
    }

    effects_.outcome = outcome;
    if (outcome.accepted == 0) return;
    broadcast_append();
}

Refusal Core::refusal(const ChangeMembership& change) const {
    using Kind = ChangeMembership::Kind;
    if (role_ != Role::kLeader) return Refusal::kNotLeader;
    if (transfer_) return Refusal::kTransferring;
    if (log_.configuration_index() > commit_) return Refusal::kChangeInProgress;
    // Wait until this leader has committed an entry in its own term. Before that, an earlier leader's
    // uncommitted membership change could still take effect, and conflict with this change.
    if (!committed_in_term()) return Refusal::kNotReady;

    const Member* member = configuration().find(change.node);
    if (change.kind == Kind::kAddLearner) {
        if (change.node == kNoNode) return Refusal::kNotMember;
        if (member != nullptr) return Refusal::kAlreadyMember;
        if (configuration().members.size() == kMembersMax) return Refusal::kTooManyMembers;
        return Refusal::kNone;
    }

    if (member == nullptr) return Refusal::kNotMember;
    if (change.kind == Kind::kUpdate) return Refusal::kNone;
    if (change.kind == Kind::kRemove) {
        return member->voter && configuration().voters() == 1 ? Refusal::kTooFewVoters : Refusal::kNone;
    }
    if (member->voter) return Refusal::kAlreadyMember;
    return caught_up(change.node) ? Refusal::kNone : Refusal::kNotCaughtUp;
}

bool Core::caught_up(NodeId learner) const {
    const Progress* progress = peer(learner);
    return progress != nullptr && progress->state() == Progress::State::kReplicate &&
           progress->match() + options_.promotion_lag_max >= log_.last_index();
}

void Core::on(ChangeMembership& change) {
    using Kind = ChangeMembership::Kind;
    Outcome outcome{.refusal = refusal(change), .first_index = log_.last_index() + 1, .term = term()};
    if (outcome.refusal != Refusal::kNone) {
        effects_.outcome = outcome;
        return;
    }

    Configuration next = configuration();
    const auto at = std::find_if(next.members.begin(), next.members.end(),
                                 [&](const Member& member) { return member.id >= change.node; });
    if (change.kind == Kind::kAddLearner) {
        next.members.insert(at, {.id = change.node, .voter = false, .address = std::move(change.address)});
    } else if (change.kind == Kind::kPromote) {
        at->voter = true;
    } else if (change.kind == Kind::kUpdate) {
        at->address = std::move(change.address);
    } else {
        next.members.erase(at);
    }

    Entry entry = next_entry(EntryType::kConfiguration);
    entry.configuration = std::make_shared<const Configuration>(std::move(next));
    append_as_leader(std::move(entry));
    outcome.accepted = 1;
    effects_.outcome = outcome;

    broadcast_append();
    maybe_commit();
}

Refusal Core::refusal(const TransferLeadership& transfer) const {
    if (role_ != Role::kLeader) return Refusal::kNotLeader;
    if (transfer_) return Refusal::kTransferring;
    if (!configuration().voter(transfer.to)) return Refusal::kNotMember;
    return Refusal::kNone;
}

void Core::on(const TransferLeadership& transfer) {
    effects_.outcome = Outcome{.refusal = refusal(transfer), .term = term()};
    if (effects_.outcome->refusal != Refusal::kNone || transfer.to == id_) return;
    // After an election timeout, the leader abandons the transfer and accepts commands again (thesis 3.10).
    transfer_ = LeaderTransfer{.to = transfer.to, .until = now_ + options_.election_timeout};
    try_transfer();
}

// Tells the target of the transfer to campaign, once its log is complete.
void Core::try_transfer() {
    if (!transfer_ || transfer_->timeout_now_sent) return;
    const Progress* to = peer(transfer_->to);
    if (to == nullptr || to->match() != log_.last_index()) return;
    transfer_->timeout_now_sent = true;
    send(transfer_->to, TimeoutNow{});
}

// Steps down after the leader's own removal has been committed (thesis 4.2.2). The most up-to-date voter is
// told to campaign at once, so that the cluster need not wait for an election timeout.
void Core::step_down_after_removal() {
    const Progress* best = nullptr;
    for (const Progress& peer : peers_) {
        if (!configuration().voter(peer.id())) continue;
        if (best == nullptr || peer.match() > best->match()) best = &peer;
    }
    if (best != nullptr) send(best->id(), TimeoutNow{});
    become_follower(hard_state_.term, kNoNode);
}

// ---- reads (thesis 6.4) ----

bool Core::committed_in_term() const {
    return commit_ >= term_start_;
}

void Core::on(const BeginRead& read) {
    if (role_ != Role::kLeader && leader_ != kNoNode) {
        send(leader_, ReadRequest{read.context});
        return;
    }
    start_read(read.context, id_);
}

void Core::on_body(const Message& message, const ReadRequest& request) {
    start_read(request.context, message.from);
}

void Core::start_read(std::uint64_t context, NodeId from) {
    const bool full = reads_waiting_.size() + reads_confirming_.size() >= options_.reads_max;
    if (role_ != Role::kLeader || full) {
        refuse_read(context, from);
        return;
    }
    reads_waiting_.push_back({.context = context, .from = from});
    start_read_round();
}

// Starts a round for the waiting reads. While a round is in flight, new reads are batched into the next one.
void Core::start_read_round() {
    if (reads_waiting_.empty() || !reads_confirming_.empty() || !committed_in_term()) return;
    broadcast_heartbeat();
}

// Completes the reads whose round of heartbeats a majority has acknowledged.
void Core::complete_confirmed_reads() {
    if (reads_confirming_.empty()) return;

    Quorum quorum(majority());
    if (voter()) quorum.add(round_);
    for (const Progress& peer : peers_) {
        if (configuration().voter(peer.id())) quorum.add(peer.acknowledged_round());
    }

    const std::uint64_t confirmed = quorum.reached();
    while (!reads_confirming_.empty() && reads_confirming_.front().round <= confirmed) {
        complete_read(reads_confirming_.front());
        reads_confirming_.pop_front();
    }
    start_read_round();
}

void Core::complete_read(const PendingRead& read) {
    if (read.from == id_) {
        effects_.reads.push_back({read.context, read.index});
    } else {
        send(read.from, ReadResponse{.context = read.context, .index = read.index});
    }
}

void Core::refuse_read(std::uint64_t context, NodeId from) {
    if (from == id_) {
        effects_.reads_refused.push_back(context);
    } else {
        send(from, ReadResponse{.context = context, .refused = true});
    }
}

void Core::refuse_all_reads() {
    for (const PendingRead& read : reads_waiting_) {
        refuse_read(read.context, read.from);
    }
    for (const PendingRead& read : reads_confirming_) {
        refuse_read(read.context, read.from);
    }
    reads_waiting_.clear();
    reads_confirming_.clear();
}

}  // namespace outrider::raft
