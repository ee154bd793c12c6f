#include "control/rollout/meter.h"

#include <numeric>

#include <gmock/gmock.h>

#include "tests/control/rollout/canary_phases.h"

namespace outrider::rollout::meter_test {
namespace {

using testing::ElementsAre;
using testing::IsEmpty;
using testing::Key;

constexpr Instant kStart{1h};
constexpr Meter::Role kCanary{.voted = 7, .canary_phase = 7, .canary = true, .lists_routes = true};

TEST(Meter, CountsARouteUnderItsIdWhenItsNameHasShifted) {
    Meter meter;
    Totals totals{
        0, {}, std::make_shared<RouteLayout>(RouteLayout{1, {{"in/route-1", {11}}, {"in/route-2", {12}}}})};
    meter.observe(kStart, totals, {}, {});
    totals.routes["in/route-1"] = {.requests = 10, .failures = 4};
    totals.layout =
        std::make_shared<RouteLayout>(RouteLayout{2, {{"in/route-1", {13}}, {"in/route-2", {11}}}});
    meter.observe(kStart + 1s, totals, {}, kCanary);
    totals.routes["in/route-2"] = {.requests = 5, .failures = 2};
    meter.observe(kStart + 5s, totals, {}, kCanary);
    const Counts& counts = meter.counts();
    ASSERT_THAT(counts.routes, ElementsAre(Key(11)));
    EXPECT_EQ(counts.routes.at(11).failures, 2U);
    EXPECT_EQ(counts.routes_before.at(11).failures, 4U);
    EXPECT_EQ(counts.route_names.at(11), "route-2");
    EXPECT_THAT(counts.removed, ElementsAre(12));
}

TEST(Meter, AChangedRouteIsUntriedUntilTheCanaryItselfServesARequest) {
    const RouteLayout layout{.routes = {{"in/same", {10}},
                                        {"in/busy", {11}},
                                        {"in/idle", {12}},
                                        {"in/guarded", {13}},
                                        {"in/guarded@leader", {.id = 13, .forwards = true}}},
                             .changed = {11, 12, 13}};
    Meter meter;
    Totals totals{5, {{"in/idle", {5}}}, std::make_shared<RouteLayout>(layout)};
    meter.observe(kStart, totals, {}, kCanary);
    totals.routes["in/busy"].requests = 1;
    totals.routes["in/guarded@leader"].requests = 1;
    meter.observe(kStart + 4s, totals, {}, kCanary);
    EXPECT_THAT(meter.counts().untried, ElementsAre(Key(12), Key(13)));
}

TEST(Meter, TheRateChangesOnlyWithTheVote) {
    Meter meter;
    meter.observe(kStart, {0}, {}, {});
    meter.observe(kStart + 2s, {100}, {}, {});
    EXPECT_EQ(meter.per_minute_at_vote(), 0U);
    meter.observe(kStart + 3s, {150}, {}, {.voted = 1});
    meter.observe(kStart + 4s, {9000}, {}, {.voted = 1});
    EXPECT_EQ(meter.per_minute_at_vote(), 3000U);
}

TEST(Meter, AnAlertIsNewIfItBeganOrBeganToFailRequests) {
    Meter meter;
    meter.observe(kStart, {},
                  {{.id = "endpoints_unusable a", .failing = false},
                   {.id = "endpoints_unusable b", .failing = true},
                   {"webhook_executed_without_key route-9"}},
                  {});
    const Meter::Alerts later{{.id = "endpoints_unusable a", .failing = true},
                              {.id = "endpoints_unusable b", .failing = false},
                              {"webhook_executed_without_key route-10"},
                              {"sidecar_not_ready"}};
    meter.observe(kStart + 1s, {}, later, kCanary);
    meter.observe(kStart + 5s, {}, later, kCanary);
    EXPECT_THAT(meter.counts().new_alerts,
                ElementsAre(Key(AlertId{.name = "endpoints_unusable a", .failing = true}),
                            Key(AlertId{.name = "sidecar_not_ready"})));
}

TEST(Meter, AReportMarksAFailingAlertWithAnExclamationMark) {
    Report report;
    report.counts.version = 7;
    report.counts.old_alerts = {{.name = "a", .failing = true}, {.name = "b", .failing = false}};
    report.counts.new_alerts[{.name = "c", .failing = true}] = "text";
    const std::string text = encode(report);
    EXPECT_THAT(text, testing::HasSubstr(R"("old_alerts":["a!","b"])"));
    EXPECT_THAT(text, testing::HasSubstr(R"("new_alerts":{"c!":"text"})"));

    Report decoded;
    decode(text, decoded);
    EXPECT_EQ(decoded.counts.old_alerts, report.counts.old_alerts);
    EXPECT_EQ(decoded.counts.new_alerts, report.counts.new_alerts);
}

TEST(Meter, AlertFromARolledBackCanaryPhaseDoesNotMaskTheNextOne) {
    for (const Duration pause : {Duration(2s), Duration(20s)}) {
        Meter meter;
        const Meter::Alerts alerts{{.id = "endpoints_unusable app", .failing = true}};
        meter.observe(kStart, {}, alerts, kCanary);
        meter.observe(kStart + pause, {}, alerts, {});
        meter.observe(kStart + pause + 1s, {}, alerts,
                      {.voted = 8, .canary_phase = 8, .canary = true, .lists_routes = true});
        meter.observe(kStart + pause + 5s, {}, alerts,
                      {.voted = 8, .canary_phase = 8, .canary = true, .lists_routes = true});
        EXPECT_EQ(meter.counts().new_alerts.empty(), pause == 20s);
    }
}

TEST(Meter, AlertFixedByACanaryPhaseDoesNotMaskTheNextOne) {
    Meter meter;
    const Meter::Alerts alerts{{.id = "endpoints_unusable app", .failing = true}};
    meter.observe(kStart, {}, alerts, {});
    meter.observe(kStart + 1s, {}, {}, kCanary);
    meter.observe(kStart + 2s, {}, {}, {});
    meter.observe(kStart + 3s, {}, alerts,
                  {.voted = 8, .canary_phase = 8, .canary = true, .lists_routes = true});
    meter.observe(kStart + 7s, {}, alerts,
                  {.voted = 8, .canary_phase = 8, .canary = true, .lists_routes = true});
    EXPECT_EQ(meter.counts().new_alerts.size(), 1U);
}

TEST(Meter, AWarningThatCameTwiceWithinTenMinutesIsNotNew) {
    const auto is_new = [](int times, Duration pause, bool failing) {
        Meter meter;
        const Meter::Alerts alerts{{"endpoints_unusable app", failing}};
        Instant now = kStart;
        for (int i = 0; i < 2 * times; ++i)
            meter.observe(now += 1s, {}, i % 2 == 0 ? alerts : Meter::Alerts{}, {});
        meter.observe(now += pause, {}, {}, {});
        meter.observe(now + 1s, {}, alerts, kCanary);
        meter.observe(now + 5s, {}, alerts, kCanary);
        return !meter.counts().new_alerts.empty();
    };
    EXPECT_FALSE(is_new(2, 9min, false));
    EXPECT_TRUE(is_new(1, 9min, false));
    EXPECT_TRUE(is_new(2, 11min, false));
    EXPECT_TRUE(is_new(2, 9min, true));
}

TEST(Meter, OnlyTheFirstSidecarsOfACanaryPhaseListTheirRoutes) {
    Next next;
    next.id.number = 7;
    for (int i = 0; i < 12; ++i)
        next.others.push_back(std::to_string(i));
    EXPECT_TRUE(Meter::role_of("9", next, false, {}).lists_routes);
    EXPECT_EQ(Meter::role_of("stranger", next, false, {}).canary_phase, 0U);
    const Meter::Role role = Meter::role_of("10", next, false, {});
    Meter meter;
    Totals totals{0, {}, canary_phases::layout_with({1})};
    meter.observe(kStart, totals, {}, role);
    totals.routes[canary_phases::key_of(1)].requests = 3;
    meter.observe(kStart + 4s, totals, {}, role);
    EXPECT_EQ(meter.counts().all.requests, 3U);
    EXPECT_THAT(meter.counts().routes, IsEmpty());
}

TEST(Meter, AReportOfTenThousandRoutesIsBoundedAndKeepsTheFailingOne) {
    std::vector<RouteId> ids(10'000);
    std::iota(ids.begin(), ids.end(), 4'000'000'000U);
    Meter meter;
    Totals totals{0, {}, canary_phases::layout_with(ids)};
    meter.observe(kStart, totals, {}, kCanary);
    for (const RouteId id : ids)
        totals.routes[canary_phases::key_of(id)] = {.requests = 1000, .failures = id == ids[5] ? 9U : 0U};
    meter.observe(kStart + 4s, totals, {}, kCanary);
    Report sent, read;
    sent.counts = meter.counts();
    EXPECT_LT(encode(sent).size(), 40'000U);
    decode(encode(sent), read);
    EXPECT_EQ(read.counts.routes.size(), Counts::kRoutesMax);
    EXPECT_EQ(read.counts.routes.at(ids[5]).failures, 9U);
    EXPECT_EQ(encode(read), encode(sent));
}

}  // namespace
}  // namespace outrider::rollout::meter_test
