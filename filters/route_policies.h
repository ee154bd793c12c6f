// One worker's policy state for a route: the retry budget and the adaptive limit.
//
// A request keeps the RoutePolicies of the configuration under which it began. A reload reuses an object when
// the new route has the same policy, and applies the new limits. Otherwise the object lives until its last
// request ends.
#pragma once

#include <algorithm>
#include <mutex>

#include "base/metrics/metrics.h"
#include "base/ref.h"
#include "config/settings/settings.h"
#include "filters/limits/concurrency_limit.h"
#include "filters/retry/retry_budget.h"

namespace outrider::filters {

// A route's budget.min_per_second for the whole process; per-worker shares would be too small under light
// traffic. A lock is cheap enough, since extra attempts are rare.
class RetryFloor {
  public:
    explicit RetryFloor(std::uint32_t per_second) : budget_(0, per_second) {}
    void configure(std::uint32_t per_second) {
        const std::lock_guard lock(mutex_);
        budget_.configure(0, per_second);
    }
    // `granted` means that the ratio already allowed the attempt, so the floor only counts it.
    bool take(Instant now, bool granted) {
        const std::lock_guard lock(mutex_);
        latest_ = std::max(latest_, now);
        if (!granted) return budget_.try_retry(latest_);
        budget_.count_retry(latest_);
        return true;
    }

  private:
    std::mutex mutex_;
    policy::RetryBudget budget_;
    Instant latest_{};  // workers' loop times differ
};

// A route's retry budget, which several configurations may share.
struct SharedRetryBudget final : RefCounted {
    policy::RetryBudget budget{0, 0};
};

// A route's adaptive limit with its gauges.
struct AdaptiveLimit final : RefCounted {
    AdaptiveLimit(policy::ConcurrencyLimits limits, std::uint64_t seed, Gauge& limit_metric,
                  Gauge& in_flight_metric)
        : limit(limits, seed), limit_gauge(limit_metric), in_flight(in_flight_metric) {}

    policy::ConcurrencyLimit limit;
    Gauge& limit_gauge;
    Gauge& in_flight;
};

struct RoutePolicies {
    Ref<SharedRetryBudget> retries;  // null without [route.retry]
    Ref<AdaptiveLimit> concurrency;  // null without [route.concurrency]
};

}  // namespace outrider::filters
