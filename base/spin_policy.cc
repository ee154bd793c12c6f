#include "base/spin_policy.h"

namespace outrider {

bool SpinPolicy::polls(Instant now, const Turn& turn) {
    if (turn.events) {
        last_event_ = now;
        completed_ = turn.completed;
        expired_ = false;
    }
    const bool expects = turn.awaited > 0 || completed_;
    if (!expects || now - last_event_ >= duration_max_) expired_ = true;
    return !expired_;
}

}  // namespace outrider
