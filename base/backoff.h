// Computes exponential backoff: the delay doubles after each consecutive failure.
//
// The upper half of the delay is random, so clients that failed together do not retry together. This is the
// "equal jitter" of Brooker, "Exponential backoff and jitter".
#pragma once

#include <algorithm>

#include "base/random.h"
#include "base/time.h"

namespace outrider {

// Returns a delay between 50% and 100% of min(delay_max, first * 2^failures). `failures` counts the
// consecutive failures before the latest one, so it is 0 for the first retry.
inline Duration backoff(unsigned failures, Duration first, Duration delay_max, Random& random) {
    constexpr unsigned kDoublingsMax = 20;
    const Duration ceiling =
        std::min(delay_max, first * (std::int64_t{1} << std::min(failures, kDoublingsMax)));
    return uniform(ceiling / 2, ceiling, random);
}

}  // namespace outrider
