// Turns a sidecar's running totals into the Counts that it reports during a trial. Pure.
#pragma once

#include <deque>
#include <utility>

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Counts one route's requests by outcome, as proxy/request/outcome.h defines them. The rest succeeded.
struct RouteTotals {
    std::uint64_t requests = 0;
    std::uint64_t redirects = 0;
    std::uint64_t rejections = 0;
    std::uint64_t failures = 0;
    // A key is a phrase such as "500 by the application".
    std::map<std::string, std::uint64_t> failure_causes{};
    std::map<std::string, std::uint64_t> rejection_causes{};
};

// Counts since the process began. No number ever falls.
struct Totals {
    std::uint64_t requests = 0;
    // A key is "LISTENER/ROUTE" or "LISTENER/(no route)". Routes that never had a request are left out.
    std::map<std::string, RouteTotals> routes{};
};

class Meter {
  public:
    // The first report comes a second early, so a version that fails everything is undone within
    // kReportEvery.
    static constexpr Duration kFirstReport = 4s;

    // Call this about once a second, and at due(). Counting restarts when `trial` (0: none) or `canary`
    // changes.
    void observe(Instant now, const Totals& totals, std::uint64_t trial, bool canary);
    // The counts change only at due() and when counting restarts. Their `millis` is 0 until the first report.
    const Counts& counts() const { return counts_; }
    Instant due() const { return due_; }

  private:
    std::deque<std::pair<Instant, std::uint64_t>> recent_;  // requests, once a second
    Totals base_;
    Instant began_{};
    Instant due_ = Instant::max();
    Counts counts_;
};

}  // namespace outrider::rollout
