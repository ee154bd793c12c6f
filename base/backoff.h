// Exponential backoff: the delay doubles after each consecutive failure. Pure.
// Its upper half is random, so clients that failed together do not retry together, and the delay is never
// zero ("equal jitter": Brooker, "Exponential backoff and jitter").
#pragma once

#include <algorithm>

#include "base/random.h"
#include "base/time.h"

namespace outrider {

// `failures` counts the consecutive failures before this one. The delay lies between 50% and 100% of
// min(delay_max, first x 2^failures).
inline Duration backoff(unsigned failures, Duration first, Duration delay_max, Random& random) {
    const Duration whole = std::min(delay_max, first * (std::int64_t{1} << std::min(failures, 20U)));
    return uniform(whole / 2, whole, random);
}

}  // namespace outrider
