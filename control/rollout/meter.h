// Turns a sidecar's running totals and its alerts into the Counts that it reports during a trial. Pure.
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
    // A key is a phrase such as "500 by the application".
    std::map<std::string, std::uint64_t> failure_causes{};
    std::map<std::string, std::uint64_t> rejection_causes{};
};

// Says which route each key of Totals::routes stands for in one configuration.
struct RouteLayout {
    struct Route {
        RouteId id = kUnrouted;
        bool forwards = false;           // to the group's leader
        bool meant_to_redirect = false;  // `redirect`, and no loop
        std::string name{};              // for reports; empty: the key's
        std::string group{};             // its leader_guard
    };
    std::uint64_t hash = 1;  // see Counts::layout
    std::map<std::string, Route> routes{};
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
    // The first report comes a second early, so a version that fails everything is undone within
    // kReportEvery.
    static constexpr Duration kFirstReport = 4s;
    // Only so many canaries, and as many others, list their routes. A list of 1,500 routes takes 25 KB.
    static constexpr std::size_t kListersMax = 10;

    struct Role {
        std::uint64_t voted = 0;  // the version of the newest vote
        std::uint64_t trial = 0;  // 0: none
        bool canary = false;
        bool lists_routes = false;
    };
    using Alerts = std::vector<Health::Alert>;

    static Role role_of(const std::string& name, const Next& next, bool canary, const VersionId& voted);

    // Call this about once a second, and at due(). Counting restarts when `trial` or `canary` changes.
    void observe(Instant now, const Totals& totals, const Alerts& alerts, const Role& role);
    // The counts change only at due() and when counting restarts. Their `millis` is 0 until the first report.
    const Counts& counts() const { return counts_; }
    // Changes only together with the vote, so it costs the quorum no write of its own.
    std::uint64_t per_minute_at_vote() const { return per_minute_at_vote_; }
    Instant due() const { return due_; }

  private:
    struct PastAlert {
        Instant seen{};
        bool flickers = false;  // a warning that has returned
    };

    bool is_usual(const std::string& id) const;
    std::uint64_t per_minute(Instant now, const Totals& totals) const;
    void restart(Instant now, const Totals& totals, const Role& role);
    void remember_totals(Instant now, const Totals& totals);
    void remember_alerts(Instant now, const Alerts& alerts);
    void count_past(const Totals& end);
    void count_outcomes(const Totals& totals);
    void list_routes(const Totals& totals);
    void list_alerts(const Alerts& alerts);

    std::deque<std::pair<Instant, std::uint64_t>> recent_;  // requests, once a second
    // These copies were taken up to two minutes and up to one minute ago. Both have the same layout.
    std::array<Totals, 2> past_;
    Instant past_due_{};
    std::map<std::string, PastAlert> past_alerts_;  // outside of trials
    Instant alerts_remembered_at_{};
    Instant recovered_at_{};  // from the last trial as a canary
    std::map<RouteId, Tally> routes_before_;
    std::vector<RouteId> removed_;
    Totals base_;
    Instant began_{};
    Instant due_ = Instant::max();
    Counts counts_;
    std::uint64_t voted_ = 0;
    std::uint64_t per_minute_at_vote_ = 0;
};

}  // namespace outrider::rollout
