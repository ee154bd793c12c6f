// The core's inputs and outputs.
//
// The shell's contract
//   * The shell executes effects in the order of the members of Effects, and one step after the other.
//   * hard_state, chunk, install, truncate_after and append form one write, identified by `write`. Writes
//     become durable in the order of their ids. The shell then reports Persisted{write}, possibly once for
//     many writes (group commit).
//   * A message leaves once every hard_state of this and earlier steps is durable. It need NOT wait for
//     entries: the core withholds their acknowledgement until Persisted arrives. So a leader writes in
//     parallel with replication (thesis 10.2.1), and a follower responds after its write.
//   * After a crash the core is rebuilt from the durable state: the newest hard state, the snapshot and the
//     entries after it. A partial write counts as far as it got: a prefix of the writes survives, and a
//     prefix of the entries in the last one.
//   * A failed write stops the node and is never retried (base/wal/wal.h says why).
#pragma once

#include <cstdint>
#include <optional>
#include <variant>
#include <vector>

#include "control/raft/message.h"
#include "control/raft/types.h"

namespace outrider::raft {

// Identifies one write. Each core counts from 1.
struct WriteId {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const WriteId&, const WriteId&) = default;
};

enum class Role : std::uint8_t { kFollower, kPreCandidate, kCandidate, kLeader, kLearner };

// ---- in ----

// Due at next_deadline(). An earlier Tick does nothing.
struct Tick {};

// Holds commands in log order. Batching all pending commands into one event costs one message per peer and
// one write.
struct Propose {
    std::vector<Command> commands;
};

struct ChangeMembership {
    enum class Kind : std::uint8_t {
        kAddLearner,  // a non-member
        kPromote,     // a caught-up learner
        kRemove,      // any member, even the leader
        kUpdate,      // changes only the address
    };
    Kind kind = Kind::kAddLearner;
    NodeId node{};
    std::string address{};  // kAddLearner, kUpdate
};

struct TransferLeadership {
    NodeId to{};
};

// Starts a linearizable read. `context` comes back in Effects::reads or Effects::reads_refused. A context is
// never reused, even after a restart, because a leader may respond late. On a follower the response may be
// lost, so the shell bounds the wait.
struct BeginRead {
    std::uint64_t context = 0;
};

// That write, and all before it, are durable.
struct Persisted {
    WriteId write{};
};

// Reports that a snapshot at index `snapshot` is durable, so entries before `first_kept` can be dropped.
// `snapshot` is applied and not older than an earlier snapshot; `first_kept` is at most snapshot + 1. Keeping
// some entries lets a slow follower catch up without the snapshot (Core::low_water_mark).
struct Compact {
    LogIndex snapshot{};
    LogIndex first_kept{};
};

// Reports a lost connection to the leader, whose process has most likely died. Followers then campaign soon
// after one election timeout instead of up to two. This hint only moves a deadline: votes still count from
// the last contact with the leader. The leader's next message cancels the hint.
struct LeaderGone {
    NodeId leader{};
};

using Event = std::variant<Tick, Message, Propose, ChangeMembership, TransferLeadership, BeginRead, Persisted,
                           Compact, LeaderGone>;

// ---- out ----

enum class Refusal : std::uint8_t {
    kNone,
    kNotLeader,         // Core::leader() may know better
    kTransferring,      // leadership is about to move
    kTooLarge,          // command_bytes_max
    kUncommittedFull,   // uncommitted_bytes_max
    kChangeInProgress,  // the previous change is uncommitted
    // This leader has not committed an entry of its term yet.
    kNotReady,
    kNotCaughtUp,  // the learner exceeds promotion_lag_max
    kAlreadyMember,
    kNotMember,  // or the wrong member kind
    kLastVoter,
    kTooManyMembers,  // kMembersMax
};
const char* to_string(Role role);

// The result of Propose, ChangeMembership or TransferLeadership.
struct Outcome {
    Refusal refusal = Refusal::kNone;  // for the first refused command
    std::size_t accepted = 0;          // how many commands were appended
    LogIndex first_index{};            // of the first accepted command
    // An entry of another term at that index is not this proposal.
    Term term{};
};

// The shell writes this chunk to the file of the incoming snapshot. Offset 0 restarts the file.
struct StoreChunk {
    SnapshotMeta meta{};
    std::uint64_t offset = 0;
    std::shared_ptr<const std::string> data{};
};

// The read may be served once the state machine has applied `index`.
struct Read {
    std::uint64_t context = 0;
    LogIndex index{};
};

struct RoleChange {
    Role role = Role::kFollower;
    Term term{};
    NodeId leader{};  // kNoNode: not known
};

struct Effects {
    // Has a value exactly when one of the next five members is set.
    std::optional<WriteId> write;
    std::optional<HardState> hard_state;
    std::optional<StoreChunk> chunk;
    // The chunks are complete: the snapshot replaces the whole log and the state machine's state.
    std::optional<SnapshotMeta> install;
    std::optional<LogIndex> truncate_after;  // later entries are dropped
    std::vector<Entry> append;

    std::vector<Message> send;

    // These entries are committed, locally durable and contiguous.
    std::vector<Entry> apply;
    std::vector<Read> reads;
    // Lists the contexts of refused reads: there is no leader, leadership was lost, or too many reads wait.
    std::vector<std::uint64_t> reads_refused;
    std::optional<RoleChange> role;                 // role, term or leader changed
    std::optional<ConfigurationRef> configuration;  // in force, not yet committed
    std::optional<Outcome> outcome;
};

}  // namespace outrider::raft
