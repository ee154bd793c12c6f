// The leader's knowledge of one peer, which decides what may be sent. The three states are those of etcd's
// tracker.
//
//   probe      sends one append at a time until one is accepted; next() is a guess
//   replicate  pipelines appends; next() runs ahead of the responses, up to the in-flight limits
//   snapshot   sends chunks one at a time, because the entries that the peer lacks are compacted
//
// Invariants: match < next; in replicate, all in-flight entries lie after match.
//
// A message counts as lost only when a later heartbeat is acknowledged. On a slow link responses to earlier
// heartbeats still arrive, and resending for those would slow the link further.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>

#include "base/time.h"
#include "control/raft/options.h"
#include "control/raft/types.h"

namespace outrider::raft {

class Progress {
  public:
    enum class State : std::uint8_t { kProbe, kReplicate, kSnapshot };
    struct Transfer {
        SnapshotMeta meta{};
        std::uint64_t offset = 0;  // the chunk in flight
        std::uint64_t round = 0;   // heartbeat round when sent
        // The chunk was resent, and the peer has not responded about this snapshot since.
        bool resent = false;
    };

    Progress(NodeId id, LogIndex next, Instant now) : id_(id), next_(next), last_contact_(now) {}

    NodeId id() const { return id_; }
    State state() const { return state_; }
    LogIndex match() const { return match_; }
    LogIndex next() const { return next_; }
    std::optional<Transfer>& snapshot() { return snapshot_; }

    // Returns whether an append may be sent now.
    bool ready(const Options& options) const;
    // Records an append with entries up to `last` (none if last < next()), sent after heartbeat `round`.
    void sent(LogIndex last, std::uint64_t bytes, std::uint64_t round);
    // The peer's log matches up to `match`; the local log has terms from `base` on. Returns true on progress.
    bool accepted(LogIndex match, LogIndex base);
    // The peer rejected the append after `rejected`; `match_hint` is the new guess. Returns whether to
    // resend.
    bool rejected(LogIndex rejected, LogIndex match_hint);
    // The peer acknowledged heartbeat `round`, so messages sent before that round may have been lost.
    void resume(std::uint64_t round, const Options& options);
    void send_snapshot(const SnapshotMeta& meta);

    // Records any response in this term.
    void note_contact(Instant now) { last_contact_ = now; }
    Instant last_contact() const { return last_contact_; }
    void acknowledged(std::uint64_t round);
    std::uint64_t acknowledged_round() const { return acknowledged_round_; }

    LogIndex commit_sent;  // avoids resending a commit index

  private:
    struct Sent {
        LogIndex last;
        std::uint64_t bytes = 0;
        std::uint64_t round = 0;
    };
    void become_probe();
    void free_inflight(LogIndex up_to);

    NodeId id_;
    State state_ = State::kProbe;
    LogIndex match_;
    LogIndex next_;
    bool probe_sent_ = false;
    std::uint64_t probe_round_ = 0;
    std::deque<Sent> inflight_;
    std::uint64_t inflight_bytes_ = 0;
    std::optional<Transfer> snapshot_;
    Instant last_contact_;
    std::uint64_t acknowledged_round_ = 0;
};

}  // namespace outrider::raft
