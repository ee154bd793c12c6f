// One node's Raft core, as published in Ongaro's thesis ("Consensus: Bridging Theory and Practice", 2014;
// section numbers refer to it), with etcd's flow control. Pure: time and events come in, Effects come out.
// The core reads no clock, owns no socket, file or thread, and throws nothing.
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
//   * Pre-vote (9.6): a node polls the voters before it raises its term, so a partitioned node causes no
//     disruption.
//   * Leader stickiness (4.2.3): a node grants no vote within an election timeout after hearing a leader. A
//     restarted node acts as if it had just heard one, because it has forgotten its last contact.
//   * A follower that loses its connection to the leader (LeaderGone) campaigns soon after one election
//     timeout.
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

// The durable state, and this node's id.
struct Start {
    NodeId id;
    // Seeds the election timeouts. It must differ on each node and at each start.
    std::uint64_t seed = 0;
    Options options;  // validate() has passed
    HardState hard_state;
    SnapshotMeta snapshot;  // applied
    std::vector<Entry> entries;
};

class Core {
  public:
    Core(Start start, Instant now);
    Core(const Core&) = delete;
    Core& operator=(const Core&) = delete;

    // `now` never goes back.
    Effects step(Instant now, Event event);

    // Returns when the next Tick is due, or nothing while only messages or Persisted can change this node.
    std::optional<Instant> next_deadline() const;

    NodeId id() const { return id_; }
    Role role() const { return role_; }
    Term term() const { return hard_state_.term; }
    NodeId vote() const { return hard_state_.vote; }
    NodeId leader() const { return leader_; }
    LogIndex commit_index() const { return commit_; }
    LogIndex applied_index() const { return applied_; }
    const Log& log() const { return log_; }
    const Options& options() const { return options_; }
    const std::vector<Progress>& peers() const { return peers_; }  // empty unless leader
    // Returns the last entry that every replicating peer already has, or last_index() on a non-leader. The
    // shell derives Compact::first_kept from it, within a limit of its own.
    LogIndex low_water_mark() const;
    // Returns whether the learner is close enough to this leader to be promoted (Options::promotion_lag_max).
    bool caught_up(NodeId learner) const;

  private:
    struct PendingRead {
        std::uint64_t context = 0;
        NodeId from{};  // id_ for a local read
        LogIndex index{};
        std::uint64_t round = 0;  // the round that confirms it
    };
    struct LeaderTransfer {
        NodeId to{};
        Instant until{};
        bool timeout_now_sent = false;
    };
    struct Receiving {  // a snapshot
        SnapshotMeta meta{};
        std::uint64_t offset = 0;
    };

    // core.cc
    void on(const Tick&);
    void on(Message& message);
    void on(const Persisted& persisted);
    void on(const Compact& compact);
    void on(const LeaderGone& gone);
    bool admit(const Message& message);
    void finish(const RoleChange& before, const Configuration* configuration_before);
    WriteId write();
    void send(NodeId to, Body body);
    void become_follower(Term term, NodeId leader);
    void reset_election_deadline();
    Duration jitter(Duration bound);
    bool voter() const { return configuration().voter(id_); }
    bool may_campaign() const;
    // True while the term or vote is being persisted. Messages wait for that write (effects.h), so no peer
    // would hear of a campaign.
    bool hard_state_pending() const { return hard_state_write_.has_value(); }
    void update_role();
    const Configuration& configuration() const { return *configuration_; }
    void append(Entry entry);
    void advance_commit(LogIndex commit);
    std::size_t majority() const;

    // election.cc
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
    void append_own(Entry entry);
    void broadcast_append();
    void send_appends(Progress& peer, bool send_if_empty);
    bool send_append(Progress& peer, bool send_if_empty);
    void send_chunk(Progress& peer);
    void resend_chunk(Progress& peer);
    void broadcast_heartbeat();
    void count_commits();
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
    void leave();
    void on_body(const Message& message, const ReadRequest& request);
    void start_read(std::uint64_t context, NodeId from);
    void complete_read(const PendingRead& read);
    void refuse_read(std::uint64_t context, NodeId from);
    void refuse_all_reads();
    void confirm_reads();
    void release_reads();
    bool committed_in_term() const;

    const NodeId id_;
    const Options options_;
    Random random_;
    Instant now_;
    Effects effects_;

    HardState hard_state_;
    HardState hard_state_written_;
    // The last term in which this node knew a leader.
    Term last_term_with_leader_;
    Log log_;
    ConfigurationRef configuration_;  // log_'s
    LogIndex commit_;
    LogIndex applied_;
    std::uint64_t writes_ = 0;

    Role role_ = Role::kFollower;
    NodeId leader_;
    Instant leader_heard_;       // stickiness counts from it
    Instant election_deadline_;  // while not leading
    bool leader_gone_ = false;   // until another is heard

    std::vector<NodeId> pre_granted_;  // while a pre-candidate
    std::vector<NodeId> granted_;      // this term's; see has_open_candidacy()
    // The hard state write in flight. A candidate's own vote counts once it is durable.
    std::optional<WriteId> hard_state_write_;
    Instant hard_state_begun_;

    // A follower's log matches that of this term's leader up to this index.
    LogIndex matched_;
    bool response_owed_ = false;
    std::optional<Receiving> receiving_;

    std::vector<Progress> peers_;  // leader: other members, by id
    LogIndex term_start_;          // leader: its no-op
    Instant heartbeat_due_;
    std::uint64_t round_ = 0;
    std::uint64_t uncommitted_bytes_ = 0;
    std::optional<LeaderTransfer> transfer_;
    std::vector<PendingRead> reads_waiting_;    // for a round to begin
    std::deque<PendingRead> reads_confirming_;  // by round
};

}  // namespace outrider::raft
