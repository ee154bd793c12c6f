// The leader sends appends, heartbeats and snapshots to its peers, and counts their responses.
#include <algorithm>
#include <utility>

#include "control/raft/core.h"
#include "control/raft/quorum.h"

namespace outrider::raft {

void Core::tick_leader(const Tick&) {
    const auto contact = quorum_contact();
    if (contact && now_ >= *contact + options_.election_timeout) {
        become_follower(hard_state_.term, kNoNode);  // thesis 6.2
        return;
    }
    if (transfer_ && now_ >= transfer_->until) transfer_.reset();
    if (now_ >= heartbeat_due_) broadcast_heartbeat();
}

// Adopts the log's current configuration. A leader starts to replicate to new members at `next_of_new_peers`.
void Core::refresh_configuration(LogIndex next_of_new_peers) {
    configuration_ = log_.configuration();
    update_role();
    if (role_ != Role::kLeader) return;

    std::vector<Progress> peers;
    for (const Member& member : configuration_->members) {
        if (member.id == id_) continue;
        Progress* known = peer(member.id);
        if (known != nullptr) {
            peers.push_back(std::move(*known));
        } else {
            peers.emplace_back(member.id, next_of_new_peers, now_);
        }
    }
    peers_ = std::move(peers);
    if (transfer_ && !configuration_->voter(transfer_->to)) transfer_.reset();
}

const Progress* Core::peer(NodeId id) const {
    for (const Progress& peer : peers_) {
        if (peer.id() == id) return &peer;
    }
    return nullptr;
}

Progress* Core::peer(NodeId id) {
    return const_cast<Progress*>(std::as_const(*this).peer(id));
}

Entry Core::next_entry(EntryType type) const {
    Entry entry;
    entry.term = term();
    entry.index = log_.last_index() + 1;
    entry.type = type;
    return entry;
}

void Core::append_as_leader(Entry entry) {
    uncommitted_bytes_ += entry.bytes();
    append(std::move(entry));
}

void Core::broadcast_append() {
    for (Progress& peer : peers_) {
        send_appends(peer, /*send_if_empty=*/false);
    }
}

// Sends appends up to the in-flight limits. With `send_if_empty`, sends one even without new entries.
void Core::send_appends(Progress& peer, bool send_if_empty) {
    while (send_append(peer, send_if_empty)) {
        send_if_empty = false;
    }
}

// Sends one append, or starts a snapshot if the peer needs compacted entries. Returns whether another append
// may follow at once.
bool Core::send_append(Progress& peer, bool send_if_empty) {
    if (!peer.ready(options_)) return false;
    if (!send_if_empty && peer.next() > log_.last_index()) return false;

    const LogIndex prev = peer.next() - 1;
    const auto prev_term = log_.term(prev);
    if (!prev_term) {
        peer.send_snapshot(log_.snapshot());
        send_chunk(peer);
        return false;
    }

    auto entries = log_.batch(peer.next(), options_.message_entries_max, options_.message_bytes_max.value);
    std::uint64_t bytes = 0;
    for (const Entry& entry : entries) {
        bytes += entry.bytes();
    }

    const LogIndex last = prev + entries.size();
    const bool more = last < log_.last_index() && peer.state() == Progress::State::kReplicate;
    send(peer.id(), AppendRequest{prev, *prev_term, std::move(entries), commit_});
    peer.sent(last, bytes, round_);
    peer.commit_sent = commit_;
    return more;
}

void Core::send_chunk(Progress& peer) {
    peer.snapshot()->round = round_;
    send(peer.id(), SnapshotChunk{.meta = peer.snapshot()->meta, .offset = peer.snapshot()->offset});
}

// Sends a chunk again, after that chunk or its response was lost. If a resent chunk gets no response either,
// the core's caller has probably deleted the snapshot's file. The leader then switches to a newer snapshot if
// it has one. It does not switch sooner, because each switch restarts at offset 0, and a slow transfer might
// never finish.
void Core::resend_chunk(Progress& peer) {
    Progress::Transfer& transfer = *peer.snapshot();
    if (transfer.resent && transfer.meta.index < log_.snapshot().index) {
        peer.send_snapshot(log_.snapshot());
    } else {
        transfer.resent = true;
    }
    send_chunk(peer);
}

// Starts a round of heartbeats. The responses also confirm that this node still leads, which the waiting
// reads need before they can complete.
void Core::broadcast_heartbeat() {
    heartbeat_due_ = now_ + options_.heartbeat;
    ++round_;
    if (committed_in_term()) {
        for (PendingRead& read : reads_waiting_) {
            read.round = round_;
            read.index = commit_;
            reads_confirming_.push_back(read);
        }
        reads_waiting_.clear();
    }

    for (const Progress& peer : peers_) {
        send(peer.id(), Heartbeat{std::min(peer.match(), commit_), round_});
    }
    complete_confirmed_reads();
}

// Commits an entry of the current term once a majority has persisted it. Entries of earlier terms are
// committed only together with such an entry (thesis 3.6.2).
void Core::maybe_commit() {
    Quorum quorum(majority());
    if (voter()) quorum.add(log_.durable_index().value);
    for (const Progress& peer : peers_) {
        if (configuration().voter(peer.id())) quorum.add(peer.match().value);
    }

    const LogIndex reached{quorum.reached()};
    if (reached <= commit_ || reached > log_.last_index()) return;
    if (log_.term(reached) != term()) return;

    advance_commit(reached);
    if (!voter() && log_.configuration_index() <= commit_) {
        step_down_after_removal();
        return;
    }

    for (Progress& peer : peers_) {
        const bool commit_index_missing =
            peer.state() == Progress::State::kReplicate && peer.commit_sent < commit_;
        send_appends(peer, commit_index_missing);
    }
    start_read_round();
}

// Returns the time at which this leader last had contact with a majority, counting itself. Returns nothing
// for a sole voter.
std::optional<Instant> Core::quorum_contact() const {
    const auto number = [](Instant at) { return static_cast<std::uint64_t>(at.time_since_epoch().count()); };
    if (voter() && majority() == 1) return std::nullopt;
    Quorum quorum(majority());
    if (voter()) quorum.add(number(now_));
    for (const Progress& peer : peers_) {
        if (configuration().voter(peer.id())) quorum.add(number(peer.last_contact()));
    }
    return Instant(Duration(static_cast<std::int64_t>(quorum.reached())));
}

void Core::on_body(const Message& message, const AppendResponse& response) {
    Progress* from = peer(message.from);
    if (from == nullptr || response.index > log_.last_index()) return;
    from->note_contact(now_);

    if (response.rejected) {
        // Skip back to the last entry that could match the peer's log. No entry after hint_index can match,
        // and neither can an entry with a later term than hint_term.
        const LogIndex guess = log_.last_with_term_at_most(response.hint_index, response.hint_term);
        if (from->rejected(response.index, guess)) send_appends(*from, /*send_if_empty=*/true);
        return;
    }

    if (from->accepted(response.index, log_.base_index())) {
        maybe_commit();
        from = peer(message.from);  // maybe_commit() may end the leadership
        if (from == nullptr) return;
        try_transfer();
    }
    send_appends(*from, /*send_if_empty=*/false);
}

void Core::on_body(const Message& message, const HeartbeatResponse& response) {
    Progress* from = peer(message.from);
    if (from == nullptr || response.round > round_) return;
    from->note_contact(now_);
    from->acknowledged(response.round);
    from->resume(response.round, options_);

    if (auto& transfer = from->snapshot()) {
        if (response.round > transfer->round) resend_chunk(*from);
    } else {
        // The peer cannot report an append that was lost. An empty append makes the peer notice the gap.
        const bool behind = from->state() == Progress::State::kProbe || from->match() < log_.last_index();
        send_appends(*from, behind);
    }
    complete_confirmed_reads();
}

void Core::on_body(const Message& message, const SnapshotResponse& response) {
    Progress* from = peer(message.from);
    if (from == nullptr) return;
    from->note_contact(now_);

    auto& transfer = from->snapshot();
    if (!transfer || transfer->meta.index != response.index) return;
    transfer->resent = false;
    if (transfer->offset == response.offset) return;
    transfer->offset = response.offset;
    send_chunk(*from);
}

}  // namespace outrider::raft
