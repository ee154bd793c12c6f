// Compares the canaries of a trial with the median of the other sidecars (docs/reference/rollouts.md, "The
// judge"). Pure.
//
// The judge counts canaries, not requests. A burst of errors affects one canary for one report, while a bad
// version affects all canaries permanently. A *window* is the difference between two reports of one sidecar.
// This class judges whole sidecars and their alerts. RouteJudge judges each route. The outcomes on guarded
// routes count only for GuardedJudge.
#pragma once

#include <set>

#include "control/rollout/route_judge.h"

namespace outrider::rollout {

class Judge {
  public:
    static constexpr std::uint64_t kRequestsMin = 50;
    // A trial without a result is overdue after this multiple of its planned time.
    static constexpr int kOverdueFactor = 3;

    enum class CanaryResult : std::uint8_t {
        kTooFew,   // the canaries need more requests
        kSuspect,  // the next reports decide
        kGood,
        kBad,  // final
    };

    // Takes the newest Counts of every sidecar in the trial, by name. Repeated Counts change nothing.
    CanaryResult evaluate(Instant now, const std::map<std::string, Counts>& reports);
    // Replaces the result once the trial is overdue. It never returns kTooFew. It returns kSuspect only for a
    // suspicion of the last three rounds, which may still be a burst.
    CanaryResult conclude();
    // True while some reports are not yet part of the result.
    bool round_open() const { return round_began_.has_value(); }
    // True if a route looks worse at the canaries, also while the result is kTooFew.
    bool suspects_a_route() const { return worst_route_.evidence != RouteJudge::Evidence::kNone; }
    // Returns "0.1% of 3,604 requests fail; elsewhere 0.1%", and the like for guarded routes.
    std::string summary() const;
    // Says why the result is kBad.
    const std::string& reason() const { return reason_; }

  private:
    using Samples = std::array<Sample, kLevels.size()>;
    struct Reporter {
        Counts counts;
        Tally window;
        Tally unguarded;       // a part of the window
        double expected = 0;   // requests, at the earlier rate
        Tally open;            // unjudged windows
        Samples beside{};      // the others meanwhile
        bool fresh = false;    // the window is not evaluated
        unsigned streak = 0;   // worse windows in a row
        Lines lasting_alerts;  // new in two reports
        GuardedJudge guarded;
        RouteJudge::Finding worst_guarded;
    };
    struct Margins {
        double failures = 0, rejections = 0;
    };
    struct Side {
        Tally all;
        Tally unguarded;
        std::map<std::string, double> failures;
    };

    void take(Reporter& reporter, const Counts& counts);
    Samples baseline(bool last_window) const;
    Margins margins_for(const Sample& usual) const;
    static bool compare(Reporter& canary, const Margins& margins);
    CanaryResult close_round(Instant now);
    CanaryResult evaluate_requests();
    CanaryResult evaluate_alerts();
    CanaryResult evaluate_traffic(Instant now);
    CanaryResult fail_trial(const std::string& finding);

    std::map<std::string, Reporter> reporters_;
    Side canaries_, others_;
    RouteJudge routes_;
    RouteJudge::Finding worst_route_;
    std::set<std::string> common_alerts_;  // not only the canaries' own
    std::optional<Instant> round_began_;
    std::optional<Instant> starved_since_;
    unsigned suspect_rounds_ = 0;  // in a row, apart from routes
    CanaryResult result_ = CanaryResult::kTooFew;
    std::string reason_;
};

// Returns "3,604".
std::string with_commas(std::uint64_t number);

}  // namespace outrider::rollout
