// Simulates the canary phase of a rollout second by second, with the real Meter and the real CanaryAnalysis.
#pragma once

#include <cstdlib>
#include <functional>

#include <fmt/format.h>

#include "base/random.h"
#include "control/rollout/canary_analysis.h"
#include "control/rollout/meter.h"

namespace outrider::rollout::canary_phases {

using CanaryResult = CanaryAnalysis::CanaryResult;

// Returns whether the statistical tests should run their full number of canary phases.
inline bool at_full_size() {
    return std::getenv("OUTRIDER_LONG") != nullptr;
}

// A route's id is its number. Route 0 represents requests that match no route.
inline std::string key_of(RouteId route) {
    return "in/r" + std::to_string(route);
}

inline std::shared_ptr<RouteLayout> layout_with(const std::vector<RouteId>& routes) {
    auto layout = std::make_shared<RouteLayout>();
    layout->routes[key_of(kUnrouted)] = {};
    for (const RouteId id : routes) {
        layout->routes[key_of(id)] = {id};
        layout->hash = layout->hash * 31 % 1'000'003 + id;
    }
    return layout;
}

// Describes one sidecar during the second for which a Pattern is called. The canary phase begins after second
// 0.
struct Sidecar {
    int index = 0;
    int second = 0;
    bool tried = false;  // serves the new version
    Random* random = nullptr;
    Meter::Alerts alerts{};
    Totals totals{};
    Meter meter{};

    // Each request gets `status` with the probability `share`, and otherwise 200.
    void send(RouteId route, int requests, double share = 0, int status = 500, const char* own_error = "") {
        if (requests == 0) return;
        RouteTotals& to = totals.routes[key_of(route)];
        for (int i = 0; i < requests; ++i, ++totals.requests, ++to.requests) {
            if (share == 0 || random->unit() >= share) continue;
            const bool own = *own_error != '\0';
            const std::string cause =
                fmt::format("{} from {}{}", status, own ? "Outrider: " : "the service", own_error);
            if (status < 400) {
                ++to.redirects;
            } else if (status >= 500 || own) {
                ++to.failures;
                ++to.failure_causes[cause];
            } else {
                ++to.rejections;
                ++to.rejection_causes[cause];
            }
        }
    }
    void send_unrouted(int requests) { send(kUnrouted, requests, 1, 404, "no route matched"); }

    // Returns 1 once every `seconds` seconds, and 0 otherwise.
    int every(int seconds) const { return second % seconds == 0 ? 1 : 0; }
};

// Runs for each sidecar in each second, and generates that second's requests and alerts.
using Pattern = std::function<void(Sidecar&)>;

struct Conditions {
    int sidecars = 3;
    int canaries = 1;  // the first sidecars

    // The planned length of the canary phase, in seconds.
    int watch = 60;

    // The seconds of traffic before the canary phase.
    int lead = 2;

    std::uint64_t seed = 1;
    std::shared_ptr<const RouteLayout> old_routes = layout_with({1, 2});

    // The routes of the new version, or null if they stay the same.
    std::shared_ptr<const RouteLayout> new_routes{};
};

struct Outcome {
    CanaryResult result = CanaryResult::kTooFew;
    int second = 0;
    std::string reason{};
    bool undone() const { return result == CanaryResult::kBad; }
    bool committed() const { return result == CanaryResult::kGood; }
};

// Runs one canary phase until the coordinator's rules would end it.
inline Outcome canary_phase(const Pattern& pattern, const Conditions& setup = {}) {
    Random random(setup.seed);
    std::vector<Sidecar> all(static_cast<std::size_t>(setup.sidecars));
    CanaryAnalysis analysis;
    for (int second = -setup.lead; second < 10 * setup.watch; ++second) {
        const Instant now{1h + second * 1s};
        const bool due = second % 5 == 4;
        std::map<std::string, Counts> reports;
        int index = 0;
        for (Sidecar& one : all) {
            const bool canary = index < setup.canaries;
            const bool lists =
                (canary ? index : index - setup.canaries) < static_cast<int>(Meter::kListersMax);
            one.index = index++;
            one.second = second;
            one.tried = canary && second > 0;
            one.random = &random;
            one.alerts.clear();
            pattern(one);
            one.totals.layout =
                canary && second >= 0 && setup.new_routes ? setup.new_routes : setup.old_routes;
            const Meter::Role role =
                second < 0
                    ? Meter::Role{}
                    : Meter::Role{.voted = 17, .canary_phase = 17, .canary = canary, .lists_routes = lists};
            if (due || second <= 0) one.meter.observe(now, one.totals, one.alerts, role);
            if (due) reports[std::to_string(one.index)] = one.meter.counts();
        }
        if (!due) continue;
        CanaryResult result = analysis.evaluate(now, reports);
        if (second + 2 >= CanaryAnalysis::kOverdueFactor * setup.watch) result = analysis.conclude();
        if (result == CanaryResult::kBad || (result == CanaryResult::kGood && second + 2 >= setup.watch))
            return {result, second, analysis.reason()};
    }
    return {};
}

}  // namespace outrider::rollout::canary_phases
