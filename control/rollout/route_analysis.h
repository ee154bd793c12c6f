// Finds routes that perform worse on the canaries than on the median of the other sidecars. Pure.
//
// A rarely used route has few requests, and among 1,500 routes some always look bad by chance. A route is
// therefore reported only if all of these conditions hold:
//   * The route is worse by a margin, even compared with the canaries' own last minute before the canary
//     phase.
//   * Chance does not explain the difference. The more routes fail elsewhere, the lower the p-value must be.
//   * Its failures have not merely moved. A version that adds or removes a route moves requests between
//     routes, and their failures with them. Then the canaries must also be worse as a whole.
//
// On a guarded route, the other sidecars only forward requests, so they cannot serve as a baseline.
// GuardedRouteAnalysis compares such a route with its own past instead.
#pragma once

#include "control/rollout/sample.h"

namespace outrider::rollout {

class RouteAnalysis {
  public:
    // Says how surely a route has become worse.
    enum class Evidence : std::uint8_t {
        kNone,
        // The canary phase should wait for further reports.
        kWeak,
        // The canary phase fails if it becomes overdue.
        kStrong,
        // The canary phase can fail at once.
        kCertain,
    };

    // `text` describes the route and its failures for the operator.
    struct Finding {
        Evidence evidence = Evidence::kNone;
        std::string text{};
    };

    using Reports = std::vector<const Counts*>;

    // Records the window (canary_analysis.h) between two successive reports of one canary.
    void add_window(const Counts& earlier, const Counts& later);

    // Takes the newest reports after each round, and returns the strongest finding. It keeps no pointer.
    Finding evaluate(Reports canaries, Reports others);

  private:
    struct Route {
        // Counts the windows in which the route had requests.
        unsigned windows = 0;

        // Counts the windows in which the route was worse, by Level.
        std::array<unsigned, kLevels.size()> worse{};

        // Holds the windows with a bad outcome since the last round.
        std::vector<Tally> unanalyzed;
    };
    class Round;

    std::map<RouteId, Route> routes_;
    unsigned rounds_ = 0;
};

// Evaluates the guarded routes of one canary. Followers among the canaries must not outvote a failing leader.
class GuardedRouteAnalysis {
  public:
    // Takes two successive reports, and returns the strongest finding.
    RouteAnalysis::Finding evaluate(const Counts& earlier, const Counts& later);

  private:
    // Counts the windows in which a route had requests, and by Level those in which it was worse.
    struct Windows {
        unsigned all = 0;
        std::array<unsigned, kLevels.size()> worse{};
    };

    std::map<RouteId, Windows> windows_;
};

}  // namespace outrider::rollout
