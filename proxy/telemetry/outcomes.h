// Counts each route's requests by their outcome (proxy/request/outcome.h).
//
// The workers write, and the main thread reads. Only a rejection or a failure takes a lock, which is the
// worker's own.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/metrics.h"
#include "proxy/request/outcome.h"

namespace outrider::proxy {

struct OutcomeCounts {
    std::array<std::uint64_t, 4> by_outcome{};
    std::map<Ending, std::uint64_t> endings{};  // of rejections and failures

    std::uint64_t of(RequestOutcome outcome) const { return by_outcome[static_cast<std::size_t>(outcome)]; }
    std::uint64_t failures() const { return of(RequestOutcome::kFailure); }
    std::uint64_t requests() const;
    OutcomeCounts& operator+=(const OutcomeCounts& other);
    OutcomeCounts operator-(const OutcomeCounts& earlier) const;
};

class RouteOutcomes {
  public:
    // An application chooses its statuses. Further kinds of its responses count only by their outcome.
    static constexpr std::size_t kEndingsMax = 64;

    explicit RouteOutcomes(unsigned workers) : cells_(workers) {}

    RequestOutcome add(unsigned worker, const Ending& ending);
    OutcomeCounts read() const;

  private:
    struct alignas(64) Cell {
        std::array<Counter, 4> by_outcome;
        mutable std::mutex mutex;
        std::map<Ending, std::uint64_t> endings;
    };
    std::vector<Cell> cells_;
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
