// Deliberate errors, to prove that sim_rollout finds them. base/deliberate_bug.h switches them on.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::rollout {

enum class Bug : int {
    kYesBeforeSync = 401,          // the text is not durable
    kCommitUncompared = 402,       // a newcomer cannot vote
    kTrialWithoutLease = 403,      // `next` outlives ctl
    kCanaryWithoutLease = 404,     // a disconnected canary continues
    kServesBeforeTrying = 405,     // a crash leaves no trace
    kFallsBack = 411,              // to the own file
    kFollowsRestore = 412,         // to an older version
    kForgetsItsVote = 413,         // a commit was missed
    kNeverRests = 414,             // a crash loop goes on
    kTrustsEveryNumber = 421,      // a false report ends rollouts
    kUndoAfterTheJudge = 422,      // the good version goes, too
    kUndoYieldsToNewcomers = 423,  // a registration delays an undo
};

}  // namespace outrider::rollout
