#include "control/rollout/route_analysis.h"

#include <numeric>

#include <gmock/gmock.h>

#include "tests/control/rollout/canary_phases.h"

namespace outrider::rollout::route_analysis_test {
namespace {

using testing::HasSubstr;
using namespace canary_phases;  // NOLINT: the tools of this file

// Route 1 is busy and healthy. Route 2 gets one request every `seconds` seconds, and the new version responds
// to the fraction `share` of them with `status`.
Pattern rare_route(int status, int seconds = 2, double share = 1) {
    return [=](Sidecar& one) {
        one.send(1, 200);
        one.send(2, one.every(seconds), one.tried ? share : 0, status);
    };
}

TEST(RouteAnalysis, RollsBackARareRouteThatAlwaysFails) {
    const Outcome outcome = canary_phase(rare_route(502), {.sidecars = 2});
    EXPECT_THAT(outcome.reason, testing::MatchesRegex("the route r2 fails .*502 from the service."));
    EXPECT_LT(outcome.second, 30);
    EXPECT_TRUE(canary_phase(rare_route(404), {.sidecars = 2}).undone());
    EXPECT_THAT(canary_phase(rare_route(302), {.sidecars = 2}).reason, HasSubstr("r2 redirects"));
    EXPECT_TRUE(canary_phase(rare_route(502, 1, 0.4)).undone());
    EXPECT_EQ(canary_phase(rare_route(502, 2, 0)).second, 59);
}

TEST(RouteAnalysis, WaitsForMoreRequestsOfASuspectRoute) {
    const Outcome outcome = canary_phase(rare_route(502, 25), {.sidecars = 2});
    EXPECT_TRUE(outcome.undone());
    EXPECT_GT(outcome.second, 60);
    EXPECT_TRUE(canary_phase(rare_route(502, 1), {.watch = 4}).undone());
}

TEST(RouteAnalysis, ABurstOnARareRouteOnlyDelaysTheCommit) {
    const Pattern pattern = [](Sidecar& one) {
        one.send(1, 2000);
        one.send(2, one.second == 3 ? 20 : 1, one.tried && one.second == 3 ? 1 : 0);
    };
    EXPECT_TRUE(canary_phase(pattern, {.watch = 4}).committed());
}

TEST(RouteAnalysis, AFixOfOneRouteDoesNotHideTheBreakOfAnother) {
    const Pattern pattern = [](Sidecar& one) {
        one.send(1, 200, one.tried ? 0 : 1);
        one.send(2, 1, one.tried ? 1 : 0);
    };
    EXPECT_TRUE(canary_phase(pattern).undone());
    EXPECT_TRUE(canary_phase(pattern, {.new_routes = layout_with({3, 1, 2})}).undone());
}

TEST(RouteAnalysis, SameFailureAtOneOtherSidecarHidesNothing) {
    EXPECT_TRUE(canary_phase([](Sidecar& one) {
                    one.send(1, 200);
                    one.send(2, 1, one.tried || one.index == 1 ? 1 : 0);
                }).undone());
}

TEST(RouteAnalysis, IgnoresFailuresThatPredateTheCanaryPhase) {
    const Pattern sticky_client = [](Sidecar& one) {
        one.send(1, 200);
        one.send(2, 1, one.index == 0 ? 1 : 0, 404);
    };
    EXPECT_TRUE(canary_phase(sticky_client, {.lead = 10}).committed());
}

TEST(RouteAnalysis, RollsBackAVersionUnderWhichARareRouteMatchesNoLonger) {
    const Pattern typo = [](Sidecar& one) {
        one.send(1, 300);
        one.send_unrouted(one.tried ? 2 : 1);
        one.send(2, one.tried ? 0 : 1);
    };
    EXPECT_THAT(canary_phase(typo, {.sidecars = 2, .new_routes = layout_with({1, 3})}).reason,
                HasSubstr("match no route"));
}

TEST(RouteAnalysis, DoesNotBlameAScannerOnTheRemovalOfAnUnusedRoute) {
    const Pattern scanner = [](Sidecar& one) {
        one.send(1, 300);
        one.send_unrouted(one.tried ? 1 : 0);
    };
    EXPECT_TRUE(canary_phase(scanner, {.new_routes = layout_with({1})}).committed());
}

TEST(RouteAnalysis, RollsBackANewRouteThatFails) {
    const Pattern pattern = [](Sidecar& one) {
        one.send(1, 200);
        one.send(one.tried ? 3 : 1, 1, one.tried ? 1 : 0);
    };
    EXPECT_THAT(canary_phase(pattern, {.new_routes = layout_with({3, 1})}).reason, HasSubstr("r3 fails"));
}

TEST(RouteAnalysis, FailuresThatOnlyMoveBetweenRoutesAreIgnored) {
    // The routes that get the good and the bad requests, under the old version (from) and the new one (to).
    struct Move {
        RouteId good_from, bad_from, good_to, bad_to;
    };
    for (const Move move : {Move{1, 1, 1, 3}, Move{1, 1, 3, 1}, Move{1, 2, 1, 1}, Move{1, 2, 3, 4}}) {
        const Pattern pattern = [&](Sidecar& one) {
            one.send(one.tried ? move.good_to : move.good_from, 20);
            one.send(one.tried ? move.bad_to : move.bad_from, 4, 1);
        };
        const Conditions setup{.old_routes = layout_with({move.good_from, move.bad_from}),
                               .new_routes = layout_with({move.good_to, move.bad_to})};
        EXPECT_TRUE(canary_phase(pattern, setup).committed()) << move.good_to << " " << move.bad_to;
    }
}

TEST(RouteAnalysis, AllowsAnIntendedRedirect) {
    const auto layout = layout_with({1, 2});
    layout->routes[key_of(2)].meant_to_redirect = true;
    EXPECT_TRUE(canary_phase(rare_route(308), {.new_routes = layout}).committed());
}

TEST(RouteAnalysis, ComparesALeadingCanaryWithItsPastBecauseTheOthersForwardToIt) {
    const auto layout = layout_with({1, 2});
    layout->routes[key_of(3)] = {.id = 2, .forwards = true};
    const Pattern pattern = [](Sidecar& one) {
        one.send(one.index == 0 ? 2 : 3, 20, one.second > 0 ? 1 : 0);
    };
    EXPECT_TRUE(canary_phase(pattern, {.old_routes = layout}).undone());
}

// Each sidecar gets 20 requests per second, with the failure bursts of canary_analysis_test.cc. Half of the
// requests go to 20 routes. On all sidecars, every 50th route fails a third of its requests, and every 97th
// rejects all of them.
void many_routes(Sidecar& one) {
    const double failing = one.random->below(60) == 0 ? 0.5 : 0.001;
    for (int i = 0; i < 20; ++i) {
        const auto route = static_cast<RouteId>(1 + one.random->below(i % 2 == 0 ? 20 : 1500));
        if (route % 97 == 0) {
            one.send(route, 1, 1, 404);
        } else {
            one.send(route, 1, route % 50 == 0 ? 0.33 : failing);
        }
    }
}

Conditions setup_with_many_routes(std::uint64_t seed) {
    std::vector<RouteId> routes(1501);
    std::iota(routes.begin(), routes.end(), 1);
    static const auto old_routes = layout_with(routes);
    routes.back() = 2000;
    static const auto new_routes = layout_with(routes);
    return {at_full_size() ? 30 : 6, 3, 60, 2, seed, old_routes, seed % 2 == 0 ? new_routes : old_routes};
}

TEST(RouteAnalysis, RollsBackAtMostOneOf400HealthyCanaryPhasesWith1500Routes) {
    const int count = at_full_size() ? 2000 : 10;
    Random random(7);
    int undone = 0, delayed = 0;
    for (int i = 0; i < count; ++i) {
        const Outcome outcome = canary_phase(many_routes, setup_with_many_routes(random.next()));
        undone += outcome.committed() ? 0 : 1;
        delayed += outcome.second > 90 ? 1 : 0;
    }
    std::printf("%d of %d healthy canary phases are rolled back, and %d take over 90 s\n", undone, count,
                delayed);
    EXPECT_LE(undone, count / 400);
}

TEST(RouteAnalysis, FindsOneBrokenRouteAmongFifteenHundred) {
    const Pattern pattern = [](Sidecar& one) {
        many_routes(one);
        one.send(777, one.every(15), one.tried ? 1 : 0);
    };
    for (const std::uint64_t seed : {1U, 2U})
        EXPECT_THAT(canary_phase(pattern, setup_with_many_routes(seed)).reason,
                    HasSubstr("the route r777 fails"));
}

TEST(Sample, ProbabilityMatchesFishersExactTest) {
    EXPECT_NEAR(fisher_p_value({5, 5}, {5, 0}), 1.0 / 252, 1e-9);
    EXPECT_NEAR(fisher_p_value({4, 3}, {4, 1}), 17.0 / 70, 0.002);
    EXPECT_EQ(fisher_p_value({5, 1}, {5, 1}), 1);
    EXPECT_EQ(fisher_p_value({5, 5}, {}), 1);
}

TEST(Sample, TheMedianIgnoresOutliersAndPoolsWhatDiffersByChance) {
    EXPECT_EQ(median_of({{1000, 0}, {1000, 100}, {1000, 900}}).share(), 0.1);
    EXPECT_EQ(median_of({{100, 100}, {100, 0}, {}}).share(), 0);
    EXPECT_EQ(median_of({{1, 0}, {1, 0}, {1, 0}, {1, 1}}).share(), 0.25);
}

}  // namespace
}  // namespace outrider::rollout::route_analysis_test
