// Holds the state that a worker keeps for a route: the retry budget and the adaptive concurrency limit.
//
// A request keeps the RoutePolicies of the configuration under which it began. If the route still has a
// budget or a limit after a reload, the same object gets the new settings. Otherwise the object lives until
// its last request ends.
#pragma once

#include <algorithm>
#include <mutex>

#include "base/metrics/metrics.h"
#include "base/ref.h"
#include "config/settings/settings.h"
#include "filters/limits/concurrency_limit.h"
#include "filters/retry/retry_budget.h"

namespace outrider::filters {

// Enforces a route's budget.min_per_second for all workers together, because one worker's share would be too
// small under light traffic. The class is thread-safe. Its lock is cheap enough, because retries are rare.
class RetryFloor {
  public:
    explicit RetryFloor(std::uint32_t per_second) : budget_(/*ratio=*/0, per_second) {}

    // Changes the rate after a reload. The retries so far still count.
    void configure(std::uint32_t per_second) {
        const std::lock_guard lock(mutex_);
        budget_.configure(/*ratio=*/0, per_second);
    }

    // Returns whether one more retry is allowed, and if so counts it. If `granted`, the worker's own budget
    // has already allowed the retry, and the result is always true.
    bool take(Instant now, bool granted) {
        const std::lock_guard lock(mutex_);
        latest_ = std::max(latest_, now);
        if (!granted) return budget_.try_retry(latest_);
        budget_.count_retry(latest_);
        return true;
    }

  private:
    std::mutex mutex_;
    RetryBudget budget_;

    // The workers' loop times differ, so the budget gets the latest time that was seen.
    Instant latest_{};
};

// One worker's retry budget for a route. The configurations before and after a reload share this object.
struct SharedRetryBudget final : RefCounted {
    RetryBudget budget{/*ratio=*/0, /*min_per_second=*/0};
};

// One worker's adaptive concurrency limit for a route. The two gauges must outlive this object.
struct AdaptiveLimit final : RefCounted {
    AdaptiveLimit(ConcurrencyLimits limits, std::uint64_t seed, Gauge& limit_metric, Gauge& in_flight_metric)
        : limit(limits, seed), limit_gauge(limit_metric), in_flight(in_flight_metric) {}

    ConcurrencyLimit limit;
    Gauge& limit_gauge;
    Gauge& in_flight;
};

struct RoutePolicies {
    Ref<SharedRetryBudget> retries;  // null without [route.retry]
    Ref<AdaptiveLimit> concurrency;  // null without [route.concurrency]
};

}  // namespace outrider::filters
