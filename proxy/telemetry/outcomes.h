// Counts each route's requests by their outcome (proxy/failure/outcome.h), and keeps its newest failures.
//
// The admin API and the rollouts read these counts on the main thread. Each worker writes to its own cell,
// and locks that cell only for a rejection or a failure.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/metrics/metrics.h"
#include "proxy/failure/outcome.h"

namespace outrider::proxy {

// Returns how much a total has grown, or 0 if it has fallen. A total falls when a reload removes its counter.
inline std::uint64_t growth(std::uint64_t before, std::uint64_t now) {
    return now > before ? now - before : 0;
}

// Holds a route's running totals, or the difference between two such totals.
struct OutcomeCounts {
    std::array<std::uint64_t, 4> by_outcome{};  // indexed by RequestOutcome
    std::map<Ending, std::uint64_t> endings{};  // of rejections and failures

    // Counts requests by duration, in the buckets of Histogram.
    std::array<std::uint64_t, Histogram::kBounds.size() + 1> durations{};

    // A maximum cannot be subtracted, so this covers only the last interval (RouteOutcomes::end_interval).
    Duration longest{};

    std::uint64_t of(RequestOutcome outcome) const { return by_outcome[static_cast<std::size_t>(outcome)]; }
    std::uint64_t failures() const { return of(RequestOutcome::kFailure); }
    std::uint64_t requests() const;

    // Counts the requests whose clients gave up waiting, and that do not count as failures.
    std::uint64_t abandoned() const;

    // Returns a quantile of the durations in microseconds; `share` is 0.99 for the 99th percentile. The
    // result is interpolated within a bucket, is never above the longest request, and is 0 without requests.
    std::uint32_t quantile_us(double share) const;

    OutcomeCounts& operator+=(const OutcomeCounts& other);
    OutcomeCounts operator-(const OutcomeCounts& earlier) const;
    friend bool operator==(const OutcomeCounts&, const OutcomeCounts&) = default;
};

// Describes a failed request for the overview page. Its strings are cut to kTextMax bytes.
struct FailedRequest {
    static constexpr std::size_t kTextMax = 200;

    WallTime time;
    std::string method;

    // The path excludes the query, which may hold secrets.
    std::string path;

    Ending ending;
    filters::Flags flags;

    // This is the endpoint of the last attempt, and is empty if there was no attempt.
    std::string endpoint;

    std::string request_id;
    std::uint32_t attempts = 0;
    Duration duration{};
};

class RouteOutcomes {
  public:
    // A service can send any status, so its distinct endings are bounded. Further ones count only by outcome.
    static constexpr std::size_t kEndingsMax = 64;

    static constexpr std::size_t kNewestMax = 10;

    explicit RouteOutcomes(unsigned workers) : cells_(workers) {}

    // Counts a finished request, and returns its outcome. `worker` is the index of the calling worker.
    RequestOutcome add(unsigned worker, const Ending& ending, Duration took);

    // Keeps a failure for newest_failures(). It replaces the worker's oldest one if kNewestMax are kept.
    void remember(unsigned worker, FailedRequest failed);

    // Makes read() report the longest request between the previous call and this one.
    void end_interval();

    // Returns the totals of all workers.
    OutcomeCounts read() const;

    // Counts the successes and redirects since the last ending that suggests_outage().
    std::uint64_t successes_since_outage() const { return growth(successes_at_outage_.load(), successes()); }

    // Returns at most kNewestMax failures, the newest first.
    std::vector<FailedRequest> newest_failures() const;

  private:
    struct alignas(64) Cell {
        std::array<Counter, 4> by_outcome;

        // The Prometheus histogram cannot be used instead, because a route gets a new one when
        // its cluster changes.
        std::array<Counter, Histogram::kBounds.size() + 1> durations;

        std::atomic<Duration> longest{};  // since end_interval()
        mutable std::mutex mutex;
        std::map<Ending, std::uint64_t> endings;
        std::vector<FailedRequest> newest;  // a ring
        std::size_t oldest = 0;
    };

    std::uint64_t successes() const;

    std::vector<Cell> cells_;
    Duration longest_{};
    std::atomic<std::uint64_t> successes_at_outage_{0};
};

// Holds the RouteOutcomes of all routes, across reloads. It keeps removed routes too, so that no total falls
// when a rollout is rolled back. Only the main thread uses the table.
class OutcomeTable {
  public:
    using Key = std::pair<std::string, std::string>;  // listener and route

    // A listener's requests that are invalid or match no route count under this route name.
    static constexpr std::string_view kNoRoute = "(no route)";

    static constexpr std::size_t kRoutesMax = 10'000;

    // Returns the route's counts, and creates them at the first call.
    std::shared_ptr<RouteOutcomes> at(const Key& key, unsigned workers);

    // Forgets the routes that no snapshot uses, but only if the table has reached kRoutesMax.
    void trim();

    const std::map<Key, std::shared_ptr<RouteOutcomes>>& routes() const { return routes_; }

  private:
    std::map<Key, std::shared_ptr<RouteOutcomes>> routes_;
};

}  // namespace outrider::proxy
