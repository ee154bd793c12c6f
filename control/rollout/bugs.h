// Deliberate errors, to prove that sim_rollout finds them. base/deliberate_bug.h switches them on.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::rollout {

enum class Bug : int {
    // A sidecar votes yes before the text is durable.
    kYesBeforeSync = 401,
    // A commit ignores a sidecar that has just registered, and has not voted.
    kCommitUncompared = 402,
    // The key `next` outlives the command that wrote it.
    kTrialWithoutLease = 403,
    // A canary stays in its trial after it has lost the quorum.
    kCanaryWithoutLease = 404,
    // A sidecar serves a version before the disk records that, so a crash is not counted.
    kServesBeforeTrying = 405,
    // A sidecar that cannot start with the current version serves its own file.
    kFallsBack = 411,
    // A sidecar follows a restored quorum back to an older version.
    kFollowsRestore = 412,
    // A restarted sidecar forgets that its last vote may have led to a commit.
    kForgetsItsVote = 413,
    // A sidecar that keeps crashing retries the version without a pause.
    kNeverRests = 414,
    // A forged report can use up the version numbers.
    kTrustsEveryNumber = 421,
    // An undo that follows an undone trial also takes back the good version.
    kUndoAfterTheJudge = 422,
    // Each new registration makes the commit of an undo fail.
    kUndoYieldsToNewcomers = 423,
};

}  // namespace outrider::rollout
