// Defines the Raft messages between nodes, as plain values. control/node/environment/wire.h encodes and
// decodes them. The core ignores a message that contradicts itself. "Thesis" means Ongaro's (see core.h).
//
// The network may lose, delay, duplicate and reorder messages. In-order delivery (one connection per pair of
// nodes) makes the pipeline fast, but correctness never depends on it.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <variant>
#include <vector>

#include "control/raft/types.h"

namespace outrider::raft {

// Asks for a vote. `last_index` and `last_term` describe the end of the candidate's log.
struct VoteRequest {
    // A pre-vote asks whether the sender would win the next term (thesis 9.6). It changes nothing
    // at the receiver.
    bool pre = false;

    // The leader requested this election (thesis 3.10), so leader stickiness does not apply.
    bool transfer = false;

    LogIndex last_index{};
    Term last_term{};
};

struct VoteResponse {
    bool pre = false;
    bool granted = false;

    // The term for which the vote or pre-vote was requested.
    Term asked{};
};

// Raft's AppendEntries. The follower accepts it only if its entry at `prev_index` has `prev_term`.
struct AppendRequest {
    LogIndex prev_index{};
    Term prev_term{};
    std::vector<Entry> entries{};  // contiguous from prev_index + 1

    // The leader's commit index, which may lie beyond the last of `entries`.
    LogIndex commit{};
};

struct AppendResponse {
    bool rejected = false;

    // If accepted, the follower's log is durable and matches the leader's up to this index. If rejected, this
    // is the request's prev_index.
    LogIndex index{};

    // These name the last entry that may still match, after a rejection. The leader can so skip a whole term
    // of conflicting entries, as in etcd.
    LogIndex hint_index{};
    Term hint_term{};
};

// Keeps a follower from campaigning. The response echoes `round`, which confirms the leader for reads.
struct Heartbeat {
    // The leader's commit index, limited to the entries that the receiver has acknowledged.
    LogIndex commit{};

    std::uint64_t round = 0;  // increases within the term
};

struct HeartbeatResponse {
    std::uint64_t round = 0;
};

// Carries the bytes of a snapshot from `offset` on. The core sets only `meta` and `offset`; the shell reads
// `data` and `last` from the file. If the file is gone, the shell drops the message, and the core later
// restarts with the newest snapshot.
struct SnapshotChunk {
    SnapshotMeta meta{};
    std::uint64_t offset = 0;
    std::shared_ptr<const std::string> data{};
    bool last = false;
};

// Asks for the chunk at byte `offset` of the snapshot whose last entry is `index`.
struct SnapshotResponse {
    LogIndex index{};
    std::uint64_t offset = 0;
};

// Tells the target of a leadership transfer to campaign at once (thesis 3.10).
struct TimeoutNow {};

// A follower asks the leader for a read index (thesis 6.4).
struct ReadRequest {
    std::uint64_t context = 0;
};

// Unless `refused` is set, the follower may serve the read once it has applied `index`.
struct ReadResponse {
    std::uint64_t context = 0;
    bool refused = false;
    LogIndex index{};
};

// Responds to a leader of an earlier term, which steps down when it sees Message::term.
struct StaleTerm {};

using Body =
    std::variant<VoteRequest, VoteResponse, AppendRequest, AppendResponse, Heartbeat, HeartbeatResponse,
                 SnapshotChunk, SnapshotResponse, TimeoutNow, ReadRequest, ReadResponse, StaleTerm>;

struct Message {
    NodeId from{};
    NodeId to{};
    Term term{};  // the sender's current term
    Body body{};
};

}  // namespace outrider::raft
