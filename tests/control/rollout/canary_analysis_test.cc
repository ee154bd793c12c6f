#include "control/rollout/canary_analysis.h"

#include <gmock/gmock.h>

#include "tests/control/rollout/canary_phases.h"

namespace outrider::rollout::analysis_test {
namespace {

using testing::HasSubstr;
using namespace canary_phases;  // NOLINT: the tools of this file

// Describes one second of traffic at one sidecar.
struct Traffic {
    double failing = 0;
    int status = 500;
    const char* own_error = "";
    int requests = 20;
};

Outcome with_three_canaries(const Pattern& pattern, std::uint64_t seed = 1, int sidecars = 30) {
    return canary_phase(pattern, {.sidecars = sidecars, .canaries = 3, .seed = seed});
}

Pattern canaries_have(Traffic tried, Traffic usual = {}, int hurt = 3) {
    return [=](Sidecar& one) {
        const Traffic& traffic = one.index < hurt && one.second > 0 ? tried : usual;
        one.send(1, traffic.requests, traffic.failing, traffic.status, traffic.own_error);
    };
}

TEST(CanaryAnalysis, RollsBackAVersionThatFailsEverythingAtTheFirstReport) {
    const Outcome outcome = with_three_canaries(canaries_have({1, 404, "no route matched"}));
    EXPECT_TRUE(outcome.undone());
    EXPECT_EQ(outcome.second, 4);
    EXPECT_THAT(outcome.reason, HasSubstr("404 from Outrider: no route matched"));
}

TEST(CanaryAnalysis, RollsBackFivePercentOfErrorsWithinFifteenSeconds) {
    int in_time = 0;
    for (std::uint64_t seed = 0; seed < 100; ++seed) {
        const Outcome outcome = with_three_canaries(canaries_have({0.05}, {0.001}), seed);
        EXPECT_THAT(outcome.reason, HasSubstr("three reports in a row (500 from the service)"));
        in_time += outcome.second <= 15 ? 1 : 0;
    }
    std::printf("%d of 100 are undone within 15 s\n", in_time);
    EXPECT_GE(in_time, 95);
}

TEST(CanaryAnalysis, CountsCanariesAndNotRequests) {
    EXPECT_TRUE(with_three_canaries(canaries_have({1}, {}, 1)).committed());
    EXPECT_TRUE(with_three_canaries(canaries_have({0.1}, {}, 2)).undone());
}

TEST(CanaryAnalysis, ToleratesMoreRejectionsFromTheServiceThanFromOutrider) {
    EXPECT_TRUE(with_three_canaries(canaries_have({0.03, 404, "", 500})).committed());
    EXPECT_TRUE(with_three_canaries(canaries_have({0.08, 404, "", 500})).undone());
    EXPECT_TRUE(with_three_canaries(canaries_have({0.03, 404, "no route matched", 500})).undone());
}

TEST(CanaryAnalysis, BlamesNoVersionForWhatFailsEverywhere) {
    EXPECT_TRUE(with_three_canaries(canaries_have({1}, {1})).committed());
    for (std::uint64_t seed = 0; seed < 30; ++seed)
        EXPECT_TRUE(with_three_canaries(canaries_have({0.3}, {0.3}), seed, 6).committed());
}

TEST(CanaryAnalysis, OneBrokenSidecarAmongTheOthersHidesNoBadVersion) {
    const Pattern pattern = [](Sidecar& one) { one.send(1, 20, one.tried ? 0.2 : one.index == 1 ? 1 : 0); };
    EXPECT_TRUE(canary_phase(pattern, {.sidecars = 3}).undone());
    EXPECT_TRUE(canary_phase(pattern, {.sidecars = 5}).undone());
}

TEST(CanaryAnalysis, CommitsAFixThatBringsBackTheOrdinaryRejections) {
    EXPECT_TRUE(canary_phase(canaries_have({0.15, 404}, {1, 503, "no endpoint"}, 1)).committed());
    EXPECT_TRUE(canary_phase(canaries_have({1, 503}, {0.15, 404}, 1)).undone());
}

TEST(CanaryAnalysis, CommitsAFixForAServiceThatGetsNoRequestsBecauseItIsNotReady) {
    const auto fix_that_fails = [](double share) {
        return canary_phase([=](Sidecar& one) {
            if (!one.tried) return one.alerts.push_back({"sidecar_not_ready"});
            one.send(1, 20, 0.15, 404);
            one.send(2, 20, share);
        });
    };
    EXPECT_TRUE(fix_that_fails(0.1).committed());
    EXPECT_TRUE(fix_that_fails(1).undone());
}

TEST(CanaryAnalysis, ComparesTheOnlyBusySidecarWithItsOwnBaseline) {
    const auto failing = [](double share) {
        const Pattern pattern = [=](Sidecar& one) {
            one.send(1, one.index == 0 ? 20 : 0, one.tried ? share : 0.1);
        };
        return canary_phase(pattern, {.lead = 30});
    };
    EXPECT_TRUE(failing(0.1).committed());
    EXPECT_TRUE(failing(0.3).undone());
}

TEST(CanaryAnalysis, RollsBackAVersionThatOnlyRedirects) {
    const Outcome outcome = canary_phase(canaries_have({1, 308}, {}, 1));
    EXPECT_THAT(outcome.reason, HasSubstr("loop"));
    EXPECT_EQ(outcome.second, 4);
    EXPECT_TRUE(canary_phase(canaries_have({1, 308}, {1, 308}, 1)).committed());
}

TEST(CanaryAnalysis, RollsBackAVersionUnderWhichOnlyTheCanariesLoseTheirRequests) {
    const Outcome outcome = with_three_canaries(canaries_have({0, 0, "", 0}));
    EXPECT_THAT(outcome.reason, HasSubstr("below one fifth"));
    EXPECT_EQ(outcome.second, 9);
    EXPECT_TRUE(with_three_canaries(canaries_have({0, 0, "", 5})).committed());
    EXPECT_TRUE(with_three_canaries(canaries_have({0, 0, "", 1}, {}, 30)).committed());
}

TEST(CanaryAnalysis, AFewGoodRequestsDoNotClearAQuietCanary) {
    const Pattern now_and_then = [](Sidecar& one) {
        one.send(1, 2, one.tried && one.second % 15 < 3 ? 1 : 0);
    };
    EXPECT_TRUE(with_three_canaries(now_and_then).undone());
    const Traffic quiet{0.01, 500, "", 2};
    for (std::uint64_t seed = 0; seed < 50; ++seed)
        EXPECT_TRUE(with_three_canaries(canaries_have(quiet, quiet), seed, 6).committed());
}

TEST(CanaryAnalysis, WaitsForFiftyRequestsUpToThreeTimesTheWatch) {
    const Outcome enough = canary_phase([](Sidecar& one) { one.send(1, one.every(2)); });
    EXPECT_TRUE(enough.committed());
    EXPECT_EQ(enough.second, 104);
    const Outcome too_few = canary_phase([](Sidecar& one) { one.send(1, one.every(5)); });
    EXPECT_THAT(too_few.reason, HasSubstr("too few requests: 35 of 50"));
    EXPECT_EQ(too_few.second, 179);
}

TEST(CanaryAnalysis, EndsASuspicionThatNoFurtherRequestClears) {
    const Pattern pattern = [](Sidecar& one) { one.send(1, one.second < 5 ? 20 : 0, one.tried ? 0.2 : 0); };
    EXPECT_THAT(canary_phase(pattern).reason, HasSubstr("still look worse"));
}

// `has` says whether a sidecar has the alert.
Outcome with_alert(const std::function<bool(const Sidecar&)>& has,
                   const std::string& id = "endpoints_unusable app") {
    const Pattern pattern = [&](Sidecar& one) {
        one.send(1, 20);
        if (has(one)) one.alerts.push_back({.id = id, .failing = true, .what = "no endpoint is usable"});
    };
    return canary_phase(pattern, {.watch = 4});
}

TEST(CanaryAnalysis, RollsBackAVersionUnderWhichOnlyTheCanariesHaveAnAlert) {
    const Outcome outcome = with_alert([](const Sidecar& one) { return one.tried; });
    EXPECT_EQ(outcome.reason, "only the canaries have an alert (0: no endpoint is usable)");
    EXPECT_EQ(outcome.second, 9);
    EXPECT_TRUE(with_alert([](const Sidecar& one) { return one.tried || one.index == 1; }).undone());
}

TEST(CanaryAnalysis, IgnoresOldBriefOrWidespreadAlerts) {
    EXPECT_TRUE(with_alert([](const Sidecar& one) { return one.index == 0; }).committed());
    EXPECT_TRUE(with_alert([](const Sidecar& one) { return one.tried && one.second < 8; }).committed());
    EXPECT_TRUE(with_alert([](const Sidecar& one) { return one.tried || one.index > 0; }).committed());
    EXPECT_TRUE(with_alert([](const Sidecar& one) {
                    return one.tried || (one.index == 1 && one.second > 6);
                }).committed());
    for (const char* const id : {"requests_failing pay", "local_config_protections_differ",
                                 "local_config_overridden", "config_file_not_reloaded"})
        EXPECT_TRUE(with_alert([](const Sidecar& one) { return one.tried; }, id).committed()) << id;
}

TEST(CanaryAnalysis, AWarningAtTheOthersDoesNotExcuseAnAlertThatFailsRequests) {
    const auto with = [](bool canary_fails, int since) {
        return canary_phase([=](Sidecar& one) {
            one.send(1, 20);
            if (one.tried) one.alerts.push_back({"endpoints_unusable app", canary_fails});
            if (one.index > 0 && one.second > since)
                one.alerts.push_back({"endpoints_unusable app", !canary_fails});
        });
    };
    for (const int since : {-10, 0}) {
        EXPECT_TRUE(with(true, since).undone());
        EXPECT_TRUE(with(false, since).committed());
    }
}

TEST(CanaryAnalysis, CommitsAFixThatEndsAStormOfRetriesOrRedirects) {
    for (const int status : {503, 404, 308})
        EXPECT_TRUE(canary_phase(canaries_have({}, {1, status, "", 400}, 1)).committed()) << status;
}

// Each sidecar fails 0.1% of its requests. About once a minute, it fails half of its requests for one second.
TEST(CanaryAnalysis, RollsBackAtMostOneOf400HealthyCanaryPhasesWithBursts) {
    const int count = at_full_size() ? 2000 : 400;
    const Pattern bursts = [](Sidecar& one) { one.send(1, 20, one.random->below(60) == 0 ? 0.5 : 0.001); };
    Random random(7);
    int undone = 0;
    for (int i = 0; i < count; ++i)
        undone += with_three_canaries(bursts, random.next(), at_full_size() ? 30 : 6).committed() ? 0 : 1;
    std::printf("%d of %d healthy canary phases are rolled back\n", undone, count);
    EXPECT_LE(undone, count / 400);
    undone = 0;
    for (int i = 0; i < count; ++i)
        undone += canary_phase(bursts, {.seed = random.next()}).committed() ? 0 : 1;
    std::printf("%d of %d with one canary\n", undone, count);
    EXPECT_LE(undone, count / 400);
}

}  // namespace
}  // namespace outrider::rollout::analysis_test
