// Lists deliberate bugs in next_step(), by which tests prove that the simulator finds such bugs. Only a build
// with OUTRIDER_BUGS can switch one on. In every other build, bug() is the constant false.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::filters {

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

}  // namespace outrider::filters
