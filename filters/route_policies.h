// One worker's memory of a route for its policies: the retry budget, recent latencies, the adaptive limit.
//
// A request keeps the RoutePolicies of the configuration under which it began. A reload passes an object on when the new route has the same
// policy; its limits then follow the newest configuration. Otherwise the object lives until its last request has ended.
#pragma once

#include <algorithm>
#include <memory>
#include <mutex>
#include <utility>

#include "base/metrics.h"
#include "base/ref.h"
#include "config/settings.h"
#include "filters/policy/concurrency_limit.h"
#include "filters/policy/latency_window.h"
#include "filters/policy/retry_budget.h"

namespace outrider::filters {

// budget.min_per_second of a route, for the whole process: a share for each worker would be nothing when there are few requests.
// Behind a lock, since extra attempts are rare.
class RetryFloor {
  public:
    explicit RetryFloor(std::uint32_t per_second) : budget_(0, per_second) {}
    void configure(std::uint32_t per_second) {
        const std::lock_guard lock(mutex_);
        budget_.configure(0, per_second);
    }
    // `granted`: by the ratio, so that it only counts.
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
    Instant latest_{};  // workers' turns begin at different times
};

// Retries and hedges of a route share this.
struct ExtraAttempts final : RefCounted {
    policy::RetryBudget budget{0, 0};
    policy::LatencyWindow latency;  // of whole exchanges until the answer's head, for percentile hedges
};

// A route's adaptive limit with its gauges.
struct AdaptiveLimit final : RefCounted {
    AdaptiveLimit(policy::ConcurrencyLimits limits, std::uint64_t seed, Gauge& limit_shown,
                  Gauge& in_flight_shown)
        : limit(limits, seed), shown(limit_shown), in_flight(in_flight_shown) {}

    policy::ConcurrencyLimit limit;
    Gauge& shown;
    Gauge& in_flight;
};

// A request's place under an adaptive limit. The place goes back to the limit that gave it, at the latest with this object.
class LimitPlace {
  public:
    LimitPlace() = default;
    // Empty when the limit is reached.
    static LimitPlace take(const Ref<AdaptiveLimit>& limit, Instant now) {
        LimitPlace place;
        if (limit->limit.try_acquire(now)) {
            place.limit_ = limit;
            place.since_ = now;
            limit->in_flight.add(1);
        }
        limit->shown.set(limit->limit.limit());
        return place;
    }
    LimitPlace(LimitPlace&& other) noexcept = default;
    LimitPlace& operator=(LimitPlace&& other) noexcept {
        std::swap(limit_, other.limit_);
        std::swap(since_, other.since_);
        return *this;
    }
    // Nothing is learnt from a place that nobody gave back, so the time does not matter.
    ~LimitPlace() { give_back(since_, Duration(0), policy::ConcurrencyLimit::Outcome::kIgnored); }

    explicit operator bool() const { return static_cast<bool>(limit_); }
    Instant since() const { return since_; }
    void give_back(Instant now, Duration latency, policy::ConcurrencyLimit::Outcome outcome) {
        if (!limit_) return;
        limit_->limit.release(now, latency, outcome);
        limit_->in_flight.add(-1);
        limit_->shown.set(limit_->limit.limit());
        limit_.reset();
    }

  private:
    Ref<AdaptiveLimit> limit_;
    Instant since_{};
};

struct RoutePolicies {
    Ref<ExtraAttempts> extra;        // null without [route.retry] and [route.hedge]
    Ref<AdaptiveLimit> concurrency;  // null without [route.concurrency]
};

}  // namespace outrider::filters
