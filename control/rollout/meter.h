// Turns a sidecar's running totals into the Counts that it reports during a trial. Pure.
#pragma once

#include <deque>
#include <utility>

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Counts since the process began. No number ever falls.
struct Totals {
    std::uint64_t requests = 0;
    // A key is a status (0: the client left) and outrider's own error (empty: the application responded).
    std::map<std::pair<int, std::string>, std::uint64_t> failures;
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
