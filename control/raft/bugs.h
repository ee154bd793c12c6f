// Lists deliberate bugs in the Raft core, which prove that the simulator finds real ones. Only the
// simulator's `_bugs` programs define OUTRIDER_BUGS, which puts each bug behind a switch. In every other
// build, bug() is always false.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::raft {

enum class Bug : int {
    // An entry of an earlier term is committed by counting replicas (thesis 3.6.2).
    kCommitOldTerm = 1,
    // A vote is granted but not persisted.
    kVoteNotPersisted = 2,
    // A follower acknowledges entries before they are durable.
    kAckBeforePersist = 3,
    // A node votes twice in one term.
    kTwoVotes = 4,
    // ReadIndex skips its round of heartbeats.
    kReadWithoutRound = 5,
    // The previous entry is matched by index only.
    kAppendWithoutPrevTerm = 7,
    // An append truncates all entries after its own, even committed ones.
    kTruncateOnStaleAppend = 8,
    // The new members are counted against the old majority.
    kChangeCountsOldMajority = 9,
    // A leader counts its own entries before they are durable.
    kLeaderCountsUnpersisted = 10,
    // A conflicting log survives the installation of a snapshot.
    kSnapshotKeepsLog = 11,
    // Learners count for commits and elections.
    kLearnerCounted = 12,
    // A pre-candidate raises its term.
    kPreVoteRaisesTerm = 13,
    // A leader changes membership before it has committed in its term (the published bug).
    kChangeBeforeCommit = 14,
    // ReadIndex is served before the leader has committed in its term.
    kReadBeforeTermCommit = 17,
    // A late vote counts in the candidate's current term.
    kVoteOfAnyTerm = 18,
};

}  // namespace outrider::raft
