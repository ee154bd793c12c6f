// Finds a route that is worse at the canaries than at the median of the other sidecars. Pure.
//
// A rare route has few requests, and among 1,500 routes some always look bad. So a finding needs all of this:
//   * The route is worse by a margin, also against the canaries' own last minute before the trial.
//   * It is worse in most windows that had requests for it. A burst, or one sick canary, is not enough.
//   * Chance does not explain the difference. The bar rises with the number of routes that fail elsewhere.
//   * Its failures have not merely moved. A version that adds or removes a route moves requests between
//     routes, and their failures with them. Then the canaries must also be worse as a whole.
//
// The others only forward the requests of a guarded route, so they are no comparison. GuardedJudge compares
// such a route with its own past instead.
#pragma once

#include "control/rollout/sample.h"

namespace outrider::rollout {

class RouteJudge {
  public:
    enum class Evidence : std::uint8_t {
        kNone,
        kWeak,    // worth waiting for further reports
        kStrong,  // enough when the time is up
        kCertain,
    };
    struct Finding {
        Evidence evidence = Evidence::kNone;
        std::string text{};
    };
    using Reports = std::vector<const Counts*>;

    // Takes two successive reports of one canary.
    void add_window(const Counts& earlier, const Counts& later);
    // Takes the newest reports after each round, and returns the strongest finding.
    Finding evaluate(Reports canaries, Reports others);

  private:
    struct Route {
        unsigned windows = 0;  // that had requests
        std::array<unsigned, kLevels.size()> worse{};
        std::vector<Tally> unjudged;  // windows with a bad outcome
    };
    class Round;

    std::map<RouteId, Route> routes_;
    unsigned rounds_ = 0;
};

// Judges the guarded routes of one canary. Followers among the canaries must not outvote a failing leader.
class GuardedJudge {
  public:
    // Takes two successive reports, and returns the strongest finding.
    RouteJudge::Finding evaluate(const Counts& earlier, const Counts& later);

  private:
    struct Windows {
        unsigned all = 0;  // that had requests
        std::array<unsigned, kLevels.size()> worse{};
    };

    std::map<RouteId, Windows> windows_;
};

}  // namespace outrider::rollout
