// The messages between nodes. Plain values: the shell encodes them and checks what it decodes; the core
// ignores a message that contradicts itself.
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

struct VoteRequest {
    // A pre-vote asks whether the sender would win the next term (thesis 9.6). It changes nothing at the
    // receiver.
    bool pre = false;
    // The leader requested this election (thesis 3.10), so leader stickiness does not apply.
    bool transfer = false;
    LogIndex last_index{};
    Term last_term{};
};
struct VoteResponse {
    bool pre = false;
    bool granted = false;
    Term asked{};  // the requested term
};

struct AppendRequest {
    LogIndex prev_index{};
    Term prev_term{};
    std::vector<Entry> entries{};  // contiguous from prev_index + 1
    LogIndex commit{};             // may exceed the last entry
};
struct AppendResponse {
    bool rejected = false;
    // If accepted, the follower's log is durable and matches the leader's up to this index. If rejected, this
    // is the request's prev_index.
    LogIndex index{};
    // If rejected, these name the last entry that may still match (the optimization of thesis 5.3, as in
    // etcd).
    LogIndex hint_index{};
    Term hint_term{};
};

struct Heartbeat {
    LogIndex commit{};        // at most the receiver's match
    std::uint64_t round = 0;  // increases within the term
};
struct HeartbeatResponse {
    std::uint64_t round = 0;
};

// The shell fills `data` and `last` from the snapshot of meta.index, starting at `offset`. If that snapshot
// is gone, the shell drops the message. The core then gets no response and restarts with the newest snapshot.
struct SnapshotChunk {
    SnapshotMeta meta{};
    std::uint64_t offset = 0;
    std::shared_ptr<const std::string> data{};
    bool last = false;
};
struct SnapshotResponse {
    LogIndex index{};          // of the snapshot
    std::uint64_t offset = 0;  // the chunk to send next
};

struct TimeoutNow {};  // "campaign at once" (thesis 3.10)

// A follower asks the leader for a read index (thesis 6.4).
struct ReadRequest {
    std::uint64_t context = 0;
};
struct ReadResponse {
    std::uint64_t context = 0;
    bool refused = false;
    LogIndex index{};
};

// Responds to a leader of an earlier term. The term in the header deposes that leader.
struct StaleTerm {};

using Body =
    std::variant<VoteRequest, VoteResponse, AppendRequest, AppendResponse, Heartbeat, HeartbeatResponse,
                 SnapshotChunk, SnapshotResponse, TimeoutNow, ReadRequest, ReadResponse, StaleTerm>;

struct Message {
    NodeId from{};
    NodeId to{};
    Term term{};  // the sender's
    Body body{};
};

}  // namespace outrider::raft
