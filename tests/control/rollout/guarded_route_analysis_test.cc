#include <gmock/gmock.h>

#include "tests/control/rollout/canary_phases.h"

namespace outrider::rollout::guarded_analysis_test {
namespace {

using canary_phases::canary_phase;
using canary_phases::key_of;
using canary_phases::Pattern;
using canary_phases::Sidecar;
using testing::ElementsAre;
using testing::HasSubstr;

constexpr RouteId kOpen = 1;
constexpr RouteId kPay = 2;
constexpr RouteId kRefund = 3;
constexpr RouteId kPayForwarded = 9;

std::shared_ptr<RouteLayout> guarding(const std::vector<RouteId>& routes = {kPay}) {
    auto layout = canary_phases::layout_with(routes);
    for (const RouteId id : routes)
        layout->routes[key_of(id)].group = "g";
    layout->routes[key_of(kOpen)] = {.id = kOpen};
    layout->routes[key_of(kPayForwarded)] = {.id = kPay, .forwards = true, .group = "g"};
    return layout;
}

// Sidecar 0 is the leader, and gets all payments. `before` and `in_canary_phase` are the fractions that get
// `status` under the old and the new version.
Pattern payments(double before, double in_canary_phase, int status) {
    return [=](Sidecar& one) {
        one.send(kOpen, 20);
        if (one.index == 0) one.send(kPay, 20, one.tried ? in_canary_phase : before, status);
    };
}

TEST(GuardedRouteAnalysis, PassesALeaderThatHasAlwaysDeclinedAFifth) {
    for (const int lead : {0, 1, 60}) {
        for (std::uint64_t seed = 0; seed < 50; ++seed) {
            const auto outcome =
                canary_phase(payments(0.2, 0.2, 402), {.lead = lead, .seed = seed, .old_routes = guarding()});
            EXPECT_TRUE(outcome.committed()) << outcome.reason;
        }
    }
}

TEST(GuardedRouteAnalysis, RollsBackABrokenRouteWithTheFirstReport) {
    for (const int lead : {0, 1, 60}) {
        const auto outcome = canary_phase(payments(0.2, 1, 404), {.lead = lead, .old_routes = guarding()});
        EXPECT_THAT(outcome.reason, HasSubstr("the guarded route r2 fails 80 of 80"));
    }
}

TEST(GuardedRouteAnalysis, RollsBackASmallerRise) {
    EXPECT_TRUE(canary_phase(payments(0, 0.03, 500), {.lead = 60, .old_routes = guarding()}).undone());
    EXPECT_TRUE(canary_phase(payments(0.2, 0.4, 402), {.lead = 60, .old_routes = guarding()}).undone());
}

TEST(GuardedRouteAnalysis, IsNotOutvotedByFollowersThatServeReads) {
    const Pattern pattern = [](Sidecar& one) { one.send(kPay, 20, one.tried && one.index == 0 ? 0.3 : 0); };
    EXPECT_TRUE(
        canary_phase(pattern, {.sidecars = 9, .canaries = 5, .lead = 60, .old_routes = guarding()}).undone());
}

TEST(GuardedRouteAnalysis, RollsBackAVersionThatFailsOnceTheCanaryLeads) {
    const Pattern pattern = [](Sidecar& one) {
        const bool leads = one.tried && one.second > 45;
        one.send(leads ? kPay : kPayForwarded, 20, leads ? 1 : 0);
    };
    EXPECT_TRUE(canary_phase(pattern, {.lead = 60, .old_routes = guarding()}).undone());
}

TEST(GuardedRouteAnalysis, PassesALeaderThatHandsOverWithABurstOfFailures) {
    const Pattern pattern = [](Sidecar& one) {
        if (one.index == (one.second <= 12 ? 0 : 1)) one.send(kPay, 20, one.second == 12 ? 1 : 0);
        if (one.index == 2) one.send(kPayForwarded, 20);
    };
    EXPECT_TRUE(canary_phase(pattern, {.lead = 60, .old_routes = guarding()}).committed());
}

TEST(GuardedRouteAnalysis, RollsBackAVersionThatTakesTheLeaderOutOfItsBalancer) {
    const Pattern pattern = [](Sidecar& one) {
        if (!one.tried) one.send(kOpen, 100);
        one.send(one.index == 0 ? kPay : kPayForwarded, 5);
    };
    EXPECT_THAT(canary_phase(pattern, {.lead = 60, .old_routes = guarding()}).reason,
                HasSubstr("below one fifth"));
}

TEST(GuardedRouteAnalysis, IsNotHeldUpByAnIdleRouteOrByStrayRequests) {
    const Pattern pattern = [](Sidecar& one) {
        one.send(one.index == 0 ? kPay : kPayForwarded, 20);
        if (one.tried && one.second == 7) one.send_unrouted(2);
    };
    const auto outcome = canary_phase(pattern, {.old_routes = guarding({kPay, kRefund})});
    EXPECT_TRUE(outcome.committed());
    EXPECT_LE(outcome.second, 60);
}

TEST(GuardedRouteAnalysis, DistinguishesMovedRejectionsFromNewOnes) {
    for (const bool rejected_before : {false, true}) {
        const Pattern pattern = [&](Sidecar& one) {
            if (one.index != 0) return;
            one.send(kPay, 20, 0.1, 402);
            one.send(one.tried ? kRefund : kPay, 5, one.tried || rejected_before ? 1 : 0, 404);
        };
        const auto outcome = canary_phase(
            pattern, {.lead = 60, .old_routes = guarding(), .new_routes = guarding({kRefund, kPay})});
        EXPECT_EQ(outcome.committed(), rejected_before) << outcome.reason;
    }
}

TEST(Meter, BaselineOfALateCanaryEndsAtTheStartOfTheCanaryPhase) {
    constexpr Instant kStart{1h};
    Meter meter;
    Totals totals{.layout = guarding()};
    meter.observe(kStart, totals, {}, {});
    totals.routes[key_of(kPayForwarded)] = {.requests = 100};
    meter.observe(kStart + 10s, totals, {}, {.canary_phase = 7});
    totals.routes[key_of(kPayForwarded)] = {.requests = 200, .failures = 100};
    for (const Duration time : {70s, 140s})
        meter.observe(kStart + time, totals, {}, {.canary_phase = 7});
    EXPECT_THAT(meter.counts().forwarded_groups, ElementsAre("g"));
    meter.observe(kStart + 141s, totals, {}, {.canary_phase = 7, .canary = true});
    EXPECT_EQ(meter.counts().guarded_before.requests, 100U);
    EXPECT_EQ(meter.counts().guarded_before.failures, 0U);
}

TEST(Meter, BaselineExcludesFailuresForwardedInARolledBackCanaryPhase) {
    constexpr Instant kStart{1h};
    Meter meter;
    Totals totals{.layout = guarding()};
    meter.observe(kStart, totals, {}, {.canary_phase = 7});
    totals.routes[key_of(kPayForwarded)] = {.requests = 100, .failures = 100};
    meter.observe(kStart + 4s, totals, {}, {.canary_phase = 7});
    meter.observe(kStart + 5s, totals, {}, {});
    meter.observe(kStart + 9s, totals, {}, {.canary_phase = 8, .canary = true});
    EXPECT_EQ(meter.counts().guarded_before.failures, 0U);
}

}  // namespace
}  // namespace outrider::rollout::guarded_analysis_test
