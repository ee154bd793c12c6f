// Deliberate bugs in the key space that prove the simulator finds them (see control/raft/bugs.h).
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::store {

enum class Bug : int {
    // History loses the compacted revision, at which a watch may still start.
    kCompactionTakesBoundary = 101,
    // A synced watcher resumes at the current revision instead of after it.
    kWatchRepeatsRevision = 102,
    // A watcher that compaction has overtaken skips the gap.
    kWatchJumpsCompaction = 103,
    // Each fragment of a revision restarts at the revision's first change.
    kWatchForgetsFragment = 104,
    // An unsynced watcher gets a progress notification.
    kProgressWhileBehind = 105,
    // Watchers miss the changes in an installed snapshot.
    kRestoreUnnoticed = 106,
    // A snapshot omits the client sessions.
    kSnapshotWithoutSessions = 107,
    // A retried command is applied twice.
    kRetryTakesEffect = 108,
    // A restored lease does not know its keys.
    kSnapshotLosesLeaseKeys = 109,
    // Compaction drops the version that is visible at the compacted revision.
    kCompactionDropsVisible = 110,
    // A re-elected leader keeps its old lease deadlines.
    kLeaderKeepsDeadlines = 111,
    // A keepalive renews a lease whose revocation is in flight.
    kExpiredIsRenewed = 112,
    // History from a snapshot is ordered by key.
    kRestoredHistoryByKey = 113,
    // A watch from a future revision gets earlier events.
    kFutureWatchStartsNow = 114,
    // The expiry of one grant revokes the next grant of the same id.
    kExpiryTakesNextGrant = 115,
    // A node that lags reports progress below the revision at which the watch starts.
    kProgressBeforeStart = 116,
    // The following bugs are in the node around the store, or in clients.
    //
    // A leader serves a keepalive without confirming its leadership.
    kKeepAliveUnconfirmed = 151,
    // A linearizable read skips ReadIndex.
    kReadWithoutIndex = 152,
    // A holder counts its lease from the response instead of the request.
    kHolderCountsFromResponse = 153,
    // A reconnecting watch resumes at its last revision instead of after it.
    kResumesAtRevision = 154,
};

}  // namespace outrider::store
