// Decides when a hedge is sent beside the first attempt ("The Tail at Scale", Dean and Barroso, CACM 2013).
// Waiting for the 95th percentile adds about 5 % load. A hedge is charged to the route's RetryBudget, like a
// retry.
//
// Record each FIRST attempt in the LatencyWindow, from its start until its response head or its cancellation
// by a winning hedge. That time is at least the hedge delay, so slow attempts stay slow in the statistics.
// Recording only winners would lower the percentile with each winning hedge, and cause ever more hedges.
#pragma once

#include "base/time.h"
#include "filters/retry/latency_window.h"

namespace outrider::policy {

struct HedgeLimits {
    Duration after{};                             // used when percentile is 0
    double percentile = 0;                        // 50 to 99.9, or 0
    Duration fallback = std::chrono::seconds(1);  // until enough latencies are known
};

// The wait from the start of the first attempt to that of the second.
Duration hedge_after(const HedgeLimits& limits, const LatencyWindow& latency, Instant now);

}  // namespace outrider::policy
