// Compares the canaries of a rollout with the median of the other sidecars (docs/rollouts.md,
// "Canary analysis"). Pure.
//
// The analysis counts canaries, not requests. A burst of errors affects one canary for one report, while a
// bad version affects all canaries permanently. A *window* is the difference between two reports of one
// sidecar. A *round* evaluates one window of each sidecar.
//
// This class evaluates each sidecar as a whole, including its alerts. RouteAnalysis evaluates individual
// routes. Routes with a leader_guard are evaluated only by GuardedRouteAnalysis.
#pragma once

#include <set>

#include "control/rollout/route_analysis.h"

namespace outrider::rollout {

class CanaryAnalysis {
  public:
    // The canaries together need this many requests before a canary phase can pass.
    static constexpr std::uint64_t kRequestsMin = 50;

    // A canary phase without a result is overdue after this multiple of its planned time.
    static constexpr int kOverdueFactor = 3;

    enum class CanaryResult : std::uint8_t {
        kTooFew,   // the canaries need more requests
        kSuspect,  // the next reports decide
        kGood,
        kBad,  // final
    };

    // Takes the newest Counts of every sidecar in the canary phase, by name, and returns the result of the
    // last complete round. Repeated Counts change nothing.
    CanaryResult evaluate(Instant now, const std::map<std::string, Counts>& reports);

    // Returns the result of an overdue canary phase, in which too few requests count as kBad. It returns
    // kSuspect only for a suspicion of the last three rounds, which may still be a burst.
    CanaryResult conclude();

    // True while some reports are not yet part of the result.
    bool round_open() const { return round_began_.has_value(); }

    // True if a route looks worse at the canaries, also while the result is kTooFew.
    bool suspects_a_route() const { return worst_route_.evidence != RouteAnalysis::Evidence::kNone; }

    // Returns "0.1% of 3,604 requests fail; elsewhere 0.1%", and the like for guarded routes.
    std::string summary() const;

    // Says why the result is kBad.
    const std::string& reason() const { return reason_; }

  private:
    using Samples = std::array<Sample, kLevels.size()>;

    // Holds what the analysis knows about one sidecar.
    struct Reporter {
        Counts counts;

        // The newest window, and its part on unguarded routes.
        Tally window;
        Tally unguarded;

        // The number of requests that the window would have at the sidecar's earlier rate.
        double expected = 0;

        // The sum of the windows that do not count for `streak` yet, and the baseline during those windows.
        Tally unanalyzed;
        Samples unanalyzed_baseline{};

        // True until a round has evaluated the newest window.
        bool fresh = false;

        // Counts how often in a row this canary was worse than the baseline.
        unsigned streak = 0;

        // The new alerts that were in both of the last two reports.
        std::set<AlertId> lasting_alerts;

        GuardedRouteAnalysis guarded;
        RouteAnalysis::Finding worst_guarded;
    };

    // A canary is worse if its share of bad requests exceeds the baseline by this much.
    struct Margins {
        double failures = 0, rejections = 0;
    };

    // Sums up the windows of all canaries, or of all other sidecars.
    struct Side {
        Tally all;
        Tally unguarded;
        std::map<std::string, double> failures;
    };

    void add_report(Reporter& reporter, const Counts& counts);
    Samples baseline(bool last_window) const;
    Margins margins_for(const Sample& usual) const;
    static bool compare(Reporter& canary, const Margins& margins);
    CanaryResult close_round(Instant now);
    CanaryResult evaluate_requests();
    CanaryResult evaluate_alerts();
    CanaryResult evaluate_traffic(Instant now);
    CanaryResult fail_canary_phase(const std::string& finding);

    std::map<std::string, Reporter> reporters_;
    Side canaries_, others_;
    RouteAnalysis routes_;
    RouteAnalysis::Finding worst_route_;

    // The alerts that began during the canary phase at a sidecar that is not a canary.
    std::set<AlertId> common_alerts_;

    std::optional<Instant> round_began_;

    // The time since which the canaries get far fewer requests than expected.
    std::optional<Instant> starved_since_;

    // Counts the suspect rounds in a row. Findings about single routes do not count.
    unsigned suspect_rounds_ = 0;

    CanaryResult result_ = CanaryResult::kTooFew;
    std::string reason_;
};

}  // namespace outrider::rollout
