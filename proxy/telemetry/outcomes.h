// Counts each route's requests by their outcome (proxy/failure/outcome.h), and keeps its newest failures.
//
// The workers write, and the main thread reads. Only a rejection or a failure takes a lock, which is the
// worker's own.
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

// Returns how much a total has grown. A reload may remove a total's counter, which makes it fall.
inline std::uint64_t growth(std::uint64_t before, std::uint64_t now) {
    return now > before ? now - before : 0;
}

struct OutcomeCounts {
    std::array<std::uint64_t, 4> by_outcome{};
    std::map<Ending, std::uint64_t> endings{};  // of rejections and failures
    // Counts requests by duration, in the buckets of Histogram.
    std::array<std::uint64_t, Histogram::kBounds.size() + 1> durations{};
    // A maximum cannot be subtracted, so this covers only the last interval (RouteOutcomes::end_interval).
    Duration longest{};

    std::uint64_t of(RequestOutcome outcome) const { return by_outcome[static_cast<std::size_t>(outcome)]; }
    std::uint64_t failures() const { return of(RequestOutcome::kFailure); }
    std::uint64_t requests() const;
    // Returns the `share` quantile of the durations in microseconds, interpolated linearly within a bucket.
    // The result is never above the longest request, and is 0 without requests.
    std::uint32_t quantile_us(double share) const;
    OutcomeCounts& operator+=(const OutcomeCounts& other);
    OutcomeCounts operator-(const OutcomeCounts& earlier) const;
    friend bool operator==(const OutcomeCounts&, const OutcomeCounts&) = default;
};

struct FailedRequest {
    static constexpr std::size_t kTextMax = 200;  // bytes of each text

    WallTime time;
    std::string method;
    // The path excludes the query, which may hold secrets.
    std::string path;
    Ending ending;
    filters::Flags flags;
    std::string endpoint;  // last attempt's; may be empty
    std::string request_id;
    std::uint32_t attempts = 0;
    Duration duration{};
};

class RouteOutcomes {
  public:
    // An application chooses its statuses. Further kinds of its responses count only by their outcome.
    static constexpr std::size_t kEndingsMax = 64;
    static constexpr std::size_t kNewestMax = 10;

    explicit RouteOutcomes(unsigned workers) : cells_(workers) {}

    RequestOutcome add(unsigned worker, const Ending& ending, Duration took);
    void remember(unsigned worker, FailedRequest failed);

    // Makes read() report the longest request between the previous call and this one.
    void end_interval();
    OutcomeCounts read() const;
    // The newest comes first.
    std::vector<FailedRequest> newest_failures() const;

  private:
    struct alignas(64) Cell {
        std::array<Counter, 4> by_outcome;
        // The metric's histogram cannot serve: a route gets another one when its cluster changes.
        std::array<Counter, Histogram::kBounds.size() + 1> durations;
        std::atomic<Duration> longest{};  // since end_interval()
        mutable std::mutex mutex;
        std::map<Ending, std::uint64_t> endings;
        std::vector<FailedRequest> newest;  // a ring
        std::size_t oldest = 0;
    };
    std::vector<Cell> cells_;
    Duration longest_{};
};

// Keeps the counts of removed routes too, so that no number falls when a rollout is undone. Only the main
// thread uses the table.
class OutcomeTable {
  public:
    using Key = std::pair<std::string, std::string>;  // listener and route
    // Names the requests of a listener that are invalid or match no route.
    static constexpr std::string_view kNoRoute = "(no route)";
    // At this size the table forgets the routes that no snapshot uses.
    static constexpr std::size_t kRoutesMax = 10'000;

    std::shared_ptr<RouteOutcomes> at(const Key& key, unsigned workers);
    void trim();
    const std::map<Key, std::shared_ptr<RouteOutcomes>>& routes() const { return routes_; }

  private:
    std::map<Key, std::shared_ptr<RouteOutcomes>> routes_;
};

}  // namespace outrider::proxy
