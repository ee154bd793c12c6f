// The follower handles appends, heartbeats and snapshots from the leader.
#include <algorithm>
#include <utility>

#include "base/check.h"
#include "control/raft/core.h"

namespace outrider::raft {

// The sender is the leader of this term: check_term() has compared the terms, and a term has only one leader.
void Core::note_leader_contact(NodeId leader) {
    if (role_ == Role::kPreCandidate || role_ == Role::kCandidate || leader_ != leader) {
        become_follower(hard_state_.term, leader);
    }
    leader_heard_ = now_;
    last_term_with_leader_ = term();
    leader_gone_ = false;
    reset_election_deadline();
}

// Returns whether the entries are contiguous, have plausible terms, and carry the payload of their type.
bool Core::well_formed(const Message& message, const AppendRequest& request) const {
    LogIndex index = request.prev_index;
    Term previous_term = request.prev_term;
    for (const Entry& entry : request.entries) {
        if (entry.index != index + 1 || entry.term < previous_term || entry.term > message.term) return false;
        if ((entry.type == EntryType::kCommand) != (entry.command.data != nullptr)) return false;
        if ((entry.type == EntryType::kConfiguration) != (entry.configuration != nullptr)) return false;
        index = entry.index;
        previous_term = entry.term;
    }
    return request.prev_term <= message.term;
}

void Core::on_body(const Message& message, AppendRequest& request) {
    if (role_ == Role::kLeader || !well_formed(message, request)) return;
    note_leader_contact(message.from);

    // Committed entries are skipped. They already match (leader completeness), and may have been compacted.
    std::size_t skip = 0;
    if (request.prev_index < commit_) {
        skip = std::min<std::uint64_t>(request.entries.size(), commit_.value - request.prev_index.value);
    }

    const LogIndex prev = request.prev_index + skip;
    if (prev > commit_) {
        const Term prev_term = skip > 0 ? request.entries[skip - 1].term : request.prev_term;
        if (!log_.matches(prev, prev_term)) {
            const LogIndex hint = log_.last_with_term_at_most(prev, prev_term);
            send(message.from, AppendResponse{.rejected = true,
                                              .index = request.prev_index,
                                              .hint_index = hint,
                                              .hint_term = log_.term(hint).value_or(Term{})});
            return;
        }
    }

    append_entries(request, skip);
    const LogIndex last = prev + (request.entries.size() - skip);
    matched_ = std::max({matched_, last, commit_});
    advance_commit(std::min(request.commit, last));
    send_append_response(/*allow_partial=*/false);
}

// Appends the request's entries, except for the first `skip` ones. Entries that the log already has are left
// in place. The request may be stale, so truncating the log could drop newer entries (thesis 3.5).
void Core::append_entries(AppendRequest& request, std::size_t skip) {
    std::size_t i = skip;
    while (i < request.entries.size() && log_.matches(request.entries[i].index, request.entries[i].term)) {
        ++i;
    }
    if (i == request.entries.size()) return;

    const LogIndex after = request.entries[i].index - 1;
    if (after < log_.last_index()) {
        require(after >= commit_, "a committed entry is never replaced");
        log_.truncate_after(after);
        effects_.truncate_after = after;
        matched_ = std::min(matched_, after);
        refresh_configuration(log_.last_index());
    }

    for (; i < request.entries.size(); ++i) {
        append(std::move(request.entries[i]));
    }
}

// Acknowledges the matching entries if all of them are durable. Otherwise the response is sent later, when a
// Persisted event reports the disk write. If `allow_partial` is true and only the first entries are durable,
// those entries are acknowledged right away, provided that they reach the commit index.
void Core::send_append_response(bool allow_partial) {
    if (leader_ == kNoNode || leader_ == id_) return;
    const LogIndex index = std::min(matched_, log_.durable_index());
    response_owed_ = index < matched_;
    if (!response_owed_ || (allow_partial && index >= commit_)) send(leader_, AppendResponse{.index = index});
}

void Core::on_body(const Message& message, const Heartbeat& heartbeat) {
    if (role_ == Role::kLeader) return;
    note_leader_contact(message.from);
    // The logs match up to heartbeat.commit: the leader limits it to what this node has acknowledged.
    advance_commit(std::min(heartbeat.commit, log_.last_index()));
    send(message.from, HeartbeatResponse{heartbeat.round});
}

void Core::on_body(const Message& message, const SnapshotChunk& chunk) {
    if (role_ == Role::kLeader || chunk.meta.configuration == nullptr || chunk.data == nullptr) return;
    note_leader_contact(message.from);

    const LogIndex index = chunk.meta.index;
    if (index <= commit_ || log_.matches(index, chunk.meta.term)) {
        // The log already covers the snapshot, so the log is kept (thesis 5.1, figure 5.3 step 6).
        incoming_snapshot_.reset();
        matched_ = std::max(matched_, std::max(index, commit_));
        advance_commit(index);
        send_append_response(/*allow_partial=*/false);
        // The acknowledgment has to wait for the disk. Send a SnapshotResponse in the meantime. Without any
        // response, the leader would assume that the chunk was not delivered, and might restart the transfer
        // (resend_chunk).
        if (response_owed_) send(message.from, SnapshotResponse{index, chunk.offset});
        return;
    }

    if (chunk.offset == 0) incoming_snapshot_ = IncomingSnapshot{chunk.meta, 0};
    const bool continues_transfer = incoming_snapshot_ && incoming_snapshot_->meta.index == index &&
                                    incoming_snapshot_->meta.term == chunk.meta.term;
    if (!continues_transfer) {
        send(message.from, SnapshotResponse{index, 0});
        return;
    }

    if (incoming_snapshot_->offset == chunk.offset) {
        incoming_snapshot_->offset += chunk.data->size();
        effects_.chunk = StoreChunk{chunk.meta, chunk.offset, chunk.data};
        if (chunk.last) {
            install(chunk.meta);
            return;
        }
    }
    send(message.from, SnapshotResponse{index, incoming_snapshot_->offset});
}

void Core::install(const SnapshotMeta& meta) {
    incoming_snapshot_.reset();
    effects_.install = meta;
    log_.reset(meta);
    commit_ = meta.index;
    applied_ = meta.index;
    matched_ = meta.index;
    response_owed_ = true;  // sent after Persisted
    refresh_configuration(log_.last_index());
}

void Core::on_body(const Message&, const ReadResponse& response) {
    if (response.refused) {
        effects_.reads_refused.push_back(response.context);
    } else {
        effects_.reads.push_back({response.context, response.index});
    }
}

}  // namespace outrider::raft
