// One node's Raft core, as published in Ongaro's thesis ("Consensus: Bridging Theory and Practice", 2014;
// section numbers refer to it), with etcd's flow control. Pure: time and events come in, Effects come out.
// The core reads no clock, owns no socket, file or thread, and throws nothing.
//
// The "shell" is the caller, which owns the disk, the sockets and the timer (control/node/node.h). "Hard
// state" is the current term and vote. A "learner" is a member that receives the log but does not count
// for a majority.
//
// Guarantees, with any minority of voters down and on any network:
//   * Election safety: a term has at most one leader.
//   * Log matching: two entries with the same index and term are equal, and so are all earlier entries.
//   * Leader completeness: a committed entry is in the log of every later leader.
//   * State machine safety: all nodes apply the same entries.
//   * A read sees every write that was acknowledged before the read began.
//   * If a majority is up and communicates within an election timeout, a leader is elected after a few
//     election timeouts. If a sync takes longer than that, the election takes a few syncs (election.cc).
//
// Extensions of the basic algorithm:
//   * Pre-vote (9.6): a node polls the voters before it raises its term, so a partitioned node
//     causes no disruption.
//   * Leader stickiness (4.2.3): a node grants no vote within an election timeout after hearing a leader. A
//     restarted node acts as if it had just heard one, because it has forgotten its last contact.
//   * A follower that loses its connection to the leader (LeaderGone) campaigns soon after
//     one election timeout.
//   * Check-quorum (6.2): a leader that has not heard a majority within an election timeout steps down.
//   * Leadership transfer (3.10): a leader that removes itself also hands over before it leaves.
//   * Membership (chapter 4): one voter changes at a time, and new members start as learners. A change takes
//     effect when appended. A leader makes no change before it has committed an entry of its own term
//     (Ongaro, raft-dev, "bug in single-server membership changes", 2015).
//   * Reads use ReadIndex (6.4), batched into one round of heartbeats. They do not depend on clocks.
//   * Asynchronous writes (10.2.1): effects.h states the shell's obligations.
//
// Options holds the bounds; Outcome and reads_refused report refusals. The in-memory log grows until the
// shell compacts it. Followers accept whatever a leader sends, so the shell must watch the log's size.
#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "base/random.h"
#include "base/time.h"
#include "control/raft/effects.h"
#include "control/raft/log.h"
#include "control/raft/options.h"
#include "control/raft/progress.h"
#include "control/raft/types.h"

namespace outrider::raft {

// The state with which a Core starts: the node's id, its options, and everything that the shell
// read from disk.
struct Start {
    NodeId id;

    // The seed randomizes the election timeouts. It must differ on each node and at each start.
    std::uint64_t seed = 0;

    // The options must have passed validate().
    Options options;

    HardState hard_state;

    // The state machine has already loaded this snapshot.
    SnapshotMeta snapshot;

    // The durable log, without gaps. Entries that the snapshot covers are ignored.
    std::vector<Entry> entries;
};

class Core {
  public:
    // Starts as a follower or learner that knows no leader. An invalid `start` is a programming error.
    Core(Start start, Instant now);

    Core(const Core&) = delete;
    Core& operator=(const Core&) = delete;

    // Handles one event, and returns what the shell must do next (effects.h). `now` must never decrease from
    // one call to the next. Each step may change next_deadline().
    Effects step(Instant now, Event event);

    // Returns when the next Tick is due, or nothing while only messages or Persisted can change this node.
    std::optional<Instant> next_deadline() const;

    NodeId id() const { return id_; }
    Role role() const { return role_; }
    Term term() const { return hard_state_.term; }

    // Returns the candidate that has this node's vote in the current term, or kNoNode.
    NodeId vote() const { return hard_state_.vote; }

    // Returns the leader of the current term, or kNoNode if none is known.
    NodeId leader() const { return leader_; }

    LogIndex commit_index() const { return commit_; }

    // Returns the last index that the shell was told to apply, or that its snapshot covers.
    LogIndex applied_index() const { return applied_; }

    const Log& log() const { return log_; }
    const Options& options() const { return options_; }

    // Returns the replication state of each other member. The list is empty unless this node leads.
    const std::vector<Progress>& peers() const { return peers_; }

    // Returns the last index that all peers in the state kReplicate have, or the end of the log if there is
    // no such peer. The shell uses this index to choose Compact::first_kept.
    LogIndex low_water_mark() const;

    // Returns whether the learner lags by at most Options::promotion_lag_max entries, and so may be promoted.
    // Returns false if this node does not lead.
    bool caught_up(NodeId learner) const;

  private:
    // A ReadIndex request that waits at the leader.
    struct PendingRead {
        std::uint64_t context = 0;
        NodeId from{};  // id_ for a local read
        LogIndex index{};

        // The read is confirmed once a majority has acknowledged this round of heartbeats.
        std::uint64_t round = 0;
    };

    struct LeaderTransfer {
        NodeId to{};
        Instant until{};
        bool timeout_now_sent = false;
    };

    // The snapshot that a follower is receiving, and the offset of the next chunk.
    struct IncomingSnapshot {
        SnapshotMeta meta{};
        std::uint64_t offset = 0;
    };

    // core.cc
    void on(const Tick&);
    void on(Message& message);
    void on(const Persisted& persisted);
    void on(const Compact& compact);
    void on(const LeaderGone& gone);
    bool check_term(const Message& message);
    void finish(const RoleChange& before, const Configuration* configuration_before);
    WriteId next_write_id();
    void send(NodeId to, Body body);
    void become_follower(Term term, NodeId leader);
    void reset_election_deadline();
    Duration jitter(Duration bound);
    bool voter() const { return configuration().voter(id_); }
    bool may_campaign() const;

    // True while the term or vote is being persisted. Messages wait for that write (effects.h), so no peer
    // would hear of a campaign.
    bool hard_state_pending() const { return hard_state_write_.has_value(); }

    // Switches between learner and follower, as may_campaign() says.
    void update_role();
    const Configuration& configuration() const { return *configuration_; }
    void append(Entry entry);
    void advance_commit(LogIndex commit);
    std::size_t majority() const;

    // election.cc
    // True if this node leads, or has heard a leader within an election timeout.
    bool has_recent_leader() const;
    void campaign(bool transfer);
    void request_votes(bool pre, bool transfer);
    void count_votes();
    bool has_open_candidacy() const;
    void become_leader();
    void on_body(const Message& message, const VoteRequest& request);
    void on_body(const Message& message, const VoteResponse& response);
    void on_body(const Message& message, const TimeoutNow&);

    // follower.cc
    void note_leader_contact(NodeId leader);
    void on_body(const Message& message, AppendRequest& request);
    bool well_formed(const Message& message, const AppendRequest& request) const;
    void append_entries(AppendRequest& request, std::size_t skip);
    void send_append_response(bool allow_partial);
    void on_body(const Message& message, const Heartbeat& heartbeat);
    void on_body(const Message& message, const SnapshotChunk& chunk);
    void install(const SnapshotMeta& meta);
    void on_body(const Message& message, const ReadResponse& response);
    void on_body(const Message&, const StaleTerm&) {}

    // leader.cc
    void tick_leader(const Tick&);
    void refresh_configuration(LogIndex next_of_new_peers);
    Progress* peer(NodeId id);
    const Progress* peer(NodeId id) const;
    Entry next_entry(EntryType type) const;
    void append_as_leader(Entry entry);
    void broadcast_append();
    void send_appends(Progress& peer, bool send_if_empty);
    bool send_append(Progress& peer, bool send_if_empty);
    void send_chunk(Progress& peer);
    void resend_chunk(Progress& peer);
    void broadcast_heartbeat();
    void maybe_commit();
    std::optional<Instant> quorum_contact() const;
    void on_body(const Message& message, const AppendResponse& response);
    void on_body(const Message& message, const HeartbeatResponse& response);
    void on_body(const Message& message, const SnapshotResponse& response);

    // requests.cc
    void on(Propose& propose);
    void on(ChangeMembership& change);
    void on(const TransferLeadership& transfer);
    void on(const BeginRead& read);
    Refusal refusal(const Command& command) const;
    Refusal refusal(const ChangeMembership& change) const;
    Refusal refusal(const TransferLeadership& transfer) const;
    void try_transfer();
    void step_down_after_removal();
    void on_body(const Message& message, const ReadRequest& request);
    void start_read(std::uint64_t context, NodeId from);
    void complete_read(const PendingRead& read);
    void refuse_read(std::uint64_t context, NodeId from);
    void refuse_all_reads();
    void start_read_round();
    void complete_confirmed_reads();
    bool committed_in_term() const;

    const NodeId id_;
    const Options options_;
    Random random_;
    Instant now_;
    Effects effects_;

    HardState hard_state_;
    // Holds the hard state that the shell was last told to write, which may not be durable yet.
    HardState hard_state_written_;

    // The last term in which this node knew a leader.
    Term last_term_with_leader_;

    Log log_;

    // This caches log_.configuration().
    ConfigurationRef configuration_;

    LogIndex commit_;
    LogIndex applied_;
    std::uint64_t writes_ = 0;

    Role role_ = Role::kFollower;
    NodeId leader_;

    // The last contact with a leader. Leader stickiness counts from this time.
    Instant leader_heard_;

    Instant election_deadline_;  // while not leading

    // True from a LeaderGone event until this node knows a live leader again.
    bool leader_gone_ = false;

    // The nodes that granted this node a pre-vote for the next term.
    std::vector<NodeId> pre_votes_;

    // The nodes that voted for this node in the current term.
    std::vector<NodeId> votes_;

    // The write of the term and vote that is in flight. A candidate's own vote counts once this
    // write is durable.
    std::optional<WriteId> hard_state_write_;

    Instant hard_state_begun_;

    // A follower's log matches that of this term's leader up to this index.
    LogIndex matched_;

    // True while the follower holds matching entries that it may acknowledge only after Persisted.
    bool response_owed_ = false;

    std::optional<IncomingSnapshot> incoming_snapshot_;

    // Only a leader uses the members from here on. The peers are sorted by id.
    std::vector<Progress> peers_;

    // The index of the no-op entry with which this leader began its term.
    LogIndex term_start_;

    Instant heartbeat_due_;

    // Numbers the rounds of heartbeats in this term.
    std::uint64_t round_ = 0;

    std::uint64_t uncommitted_bytes_ = 0;
    std::optional<LeaderTransfer> transfer_;

    // The reads that wait for the next round of heartbeats to begin.
    std::vector<PendingRead> reads_waiting_;

    // The reads whose round is in flight, oldest first.
    std::deque<PendingRead> reads_confirming_;
};

}  // namespace outrider::raft
