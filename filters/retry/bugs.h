// Deliberate bugs in next_step() that prove the simulator finds them. Only a build with OUTRIDER_BUGS puts
// each bug behind a switch. In every other build bug() is constantly false.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::policy {

enum class Bug : int {
    kNone = 0,
    // The implicit retry after a reset also resends a request that is not retryable.
    kResetRetriesAnyMethod = 601,
    // [route.retry] assumes that an attempt that timed out was not sent.
    kTimeoutMeansNotSent = 602,
    // The implicit retry also resends a request with an idempotency key, or a batch.
    kImplicitRetryIgnoresKey = 603,
    // A proxy's "not executed" reaches the client, although an earlier attempt may have been executed.
    kRefusalHidesEarlierAttempt = 604,
};

}  // namespace outrider::policy
