// Turns a sidecar's running totals and its alerts into the Counts that it reports during a canary phase.
// Pure.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <utility>

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Counts one route's requests by outcome, as proxy/failure/outcome.h defines them. The rest succeeded.
struct RouteTotals {
    std::uint64_t requests = 0;
    std::uint64_t redirects = 0;
    std::uint64_t rejections = 0;
    std::uint64_t failures = 0;

    // A key is a phrase such as "500 from the service".
    std::map<std::string, std::uint64_t> failure_causes{};
    std::map<std::string, std::uint64_t> rejection_causes{};
};

// Says which route each key of Totals::routes stands for in one configuration.
struct RouteLayout {
    struct Route {
        RouteId id = kUnrouted;

        // True if the route forwards its requests to the group's leader.
        bool forwards = false;

        // True if the route has a `redirect` that ends in no loop.
        bool meant_to_redirect = false;

        // The name for reports. If it is empty, the name comes from the route's key.
        std::string name{};

        // The route's leader_guard, or empty.
        std::string group{};
    };
    std::uint64_t hash = 1;  // see Counts::layout
    std::map<std::string, Route> routes{};

    // Lists the routes that the latest switch of versions has added or changed.
    std::set<RouteId> changed{};
};

// Counts since the process began. No number ever falls.
struct Totals {
    std::uint64_t requests = 0;

    // A key is "LISTENER/ROUTE" or "LISTENER/(no route)". Routes that never had a request are left out.
    std::map<std::string, RouteTotals> routes{};

    // Describes the routes that are served now. A new configuration has a new object.
    std::shared_ptr<const RouteLayout> layout{};
};

class Meter {
  public:
    // The first report comes a second early, so that a version that fails everything is rolled back within
    // kReportEvery.
    static constexpr Duration kFirstReport = 4s;

    // Only so many canaries, and as many others, list their routes. A list of 1,500 routes takes 25 KB.
    static constexpr std::size_t kListersMax = 10;

    // Says which part a sidecar plays in the present rollout.
    struct Role {
        // The number of the version of the sidecar's newest vote.
        std::uint64_t voted = 0;

        // The number of the canary version, or 0 if the sidecar takes no part in a canary phase.
        std::uint64_t canary_phase = 0;

        bool canary = false;
        bool lists_routes = false;
    };

    using Alerts = std::vector<Health::Alert>;

    // Returns the role of the sidecar `name`. `canary` says whether that sidecar serves `next` now.
    static Role role_of(const std::string& name, const Next& next, bool canary, const VersionId& voted);

    // Call this about once a second, and at due(). Counting restarts when `canary_phase` or `canary` changes.
    void observe(Instant now, const Totals& totals, const Alerts& alerts, const Role& role);

    // The counts change only at due() and when counting restarts. Their `millis` is 0 until the first report.
    const Counts& counts() const { return counts_; }

    // Returns the rate of requests at the newest vote. It changes only with a vote, so it causes no extra
    // write to the control plane.
    std::uint64_t per_minute_at_vote() const { return per_minute_at_vote_; }

    // Returns the time of the next report, or Instant::max() outside of a canary phase.
    Instant due() const { return due_; }

  private:
    struct PastAlert {
        Instant seen{};

        // True for a warning that has ended and begun again.
        bool flickers = false;
    };

    bool is_usual(const AlertId& id) const;
    std::uint64_t per_minute(Instant now, const Totals& totals) const;
    void restart(Instant now, const Totals& totals, const Role& role);
    void remember_totals(Instant now, const Totals& totals);
    void remember_alerts(Instant now, const Alerts& alerts);
    void count_past(const Totals& end);
    void count_outcomes(const Totals& totals);
    void list_routes(const Totals& totals);
    void list_untried(const Totals& totals);
    void list_alerts(const Alerts& alerts);

    // Samples Totals::requests once a second.
    std::deque<std::pair<Instant, std::uint64_t>> recent_;

    // These copies were taken up to two minutes and up to one minute ago. Both have the same layout.
    std::array<Totals, 2> past_;
    Instant past_due_{};

    // Holds the alerts that were recently seen outside of canary phases.
    std::map<AlertId, PastAlert> past_alerts_;

    Instant alerts_remembered_at_{};

    // Until this time, an alert may still stem from the last config version that this sidecar served as a
    // canary.
    Instant recovered_at_{};

    std::map<RouteId, Tally> routes_before_;
    std::vector<RouteId> removed_;

    // The totals and the time at which counting began.
    Totals base_;
    Instant began_{};

    Instant due_ = Instant::max();
    Counts counts_;
    std::uint64_t voted_ = 0;
    std::uint64_t per_minute_at_vote_ = 0;
};

}  // namespace outrider::rollout
