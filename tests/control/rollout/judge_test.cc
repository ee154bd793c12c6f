#include "control/rollout/judge.h"

#include <functional>

#include <gmock/gmock.h>

#include "base/random.h"
#include "control/rollout/meter.h"

namespace outrider::rollout::judge_test {
namespace {

using testing::HasSubstr;
using CanaryResult = Judge::CanaryResult;

// Describes one second at one sidecar.
struct Traffic {
    double failing = 0;
    int status = 500;
    const char* own_error = "";
    int requests = 20;
};
using Pattern = std::function<Traffic(int sidecar, int second)>;

struct Outcome {
    CanaryResult canary_result = CanaryResult::kTooFew;
    int second = 0;
    std::string reason;
};

// Runs a minute with real meters. Sidecars 0 to 2 are the canaries, and the trial begins at second 0.
Outcome trial(const Pattern& pattern, std::uint64_t seed = 1, int sidecars = 30) {
    Random random(seed);
    std::vector<std::pair<Meter, Totals>> all(static_cast<std::size_t>(sidecars));
    Judge judge;
    Outcome out;
    for (int second = -2; second < 60 && out.canary_result != CanaryResult::kBad; ++second) {
        const Instant now{1h + second * 1s};
        const bool due = second % 5 == 4;
        std::map<std::string, Counts> reports;
        int i = 0;
        for (auto& [meter, totals] : all) {
            const Traffic traffic = pattern(i, second);
            for (int k = 0; k < traffic.requests; ++k, ++totals.requests) {
                if (random.unit() >= traffic.failing) continue;
                RouteTotals& route = totals.routes["main/all"];
                const std::string own = traffic.own_error;
                const bool failed = traffic.status >= 500 || !own.empty();
                ++(failed ? route.failures : route.rejections);
                ++(failed ? route.failure_causes
                          : route.rejection_causes)[std::to_string(traffic.status) +
                                                    (own.empty() ? " by the application"
                                                                 : " by outrider: " + own)];
            }
            if (due || second <= 0) meter.observe(now, totals, second < 0 ? 0 : 17, second >= 0 && i < 3);
            if (due) reports[std::to_string(i)] = meter.counts();
            ++i;
        }
        if (due) out = {judge.evaluate(now, reports), second, judge.reason()};
    }
    return out;
}

Pattern canaries_have(Traffic tried, Traffic usual = {}, int hurt = 3) {
    return [=](int sidecar, int second) { return sidecar < hurt && second > 0 ? tried : usual; };
}

TEST(Judge, UndoesAVersionThatFailsEverythingAtTheFirstReport) {
    const Outcome outcome = trial(canaries_have({1, 404, "no route matched"}));
    EXPECT_EQ(outcome.canary_result, CanaryResult::kBad);
    EXPECT_EQ(outcome.second, 4);
    EXPECT_THAT(outcome.reason, HasSubstr("404 by outrider: no route matched"));
}

TEST(Judge, UndoesFivePercentOfErrorsWithinFifteenSeconds) {
    int in_time = 0;
    for (std::uint64_t seed = 0; seed < 100; ++seed) {
        const Outcome outcome = trial(canaries_have({0.05}, {0.001}), seed);
        EXPECT_THAT(outcome.reason, HasSubstr("three reports in a row (500 by the application)"));
        in_time += outcome.second <= 15 ? 1 : 0;
    }
    std::printf("%d of 100 are undone within 15 s\n", in_time);
    EXPECT_GE(in_time, 95);
}

TEST(Judge, CountsCanariesAndNotRequests) {
    EXPECT_EQ(trial(canaries_have({1}, {}, 1)).canary_result, CanaryResult::kGood);
    EXPECT_EQ(trial(canaries_have({0.1}, {}, 2)).canary_result, CanaryResult::kBad);
}

TEST(Judge, AllowsTheApplicationMoreRejectionsThanOutrider) {
    EXPECT_EQ(trial(canaries_have({0.03, 404, "", 500})).canary_result, CanaryResult::kGood);
    EXPECT_EQ(trial(canaries_have({0.08, 404, "", 500})).canary_result, CanaryResult::kBad);
    EXPECT_EQ(trial(canaries_have({0.03, 404, "no route matched", 500})).canary_result, CanaryResult::kBad);
}

TEST(Judge, BlamesNoVersionForWhatFailsEverywhere) {
    EXPECT_EQ(trial(canaries_have({1}, {1})).canary_result, CanaryResult::kGood);
    for (std::uint64_t seed = 0; seed < 30; ++seed)
        EXPECT_NE(trial(canaries_have({0.3}, {0.3}), seed, 6).canary_result, CanaryResult::kBad);
}

TEST(Judge, UndoesAVersionUnderWhichOnlyTheCanariesLoseTheirRequests) {
    const Outcome outcome = trial(canaries_have({0, 0, "", 0}));
    EXPECT_THAT(outcome.reason, HasSubstr("below a fifth"));
    EXPECT_EQ(outcome.second, 9);
    EXPECT_EQ(trial(canaries_have({0, 0, "", 5})).canary_result, CanaryResult::kGood);
    EXPECT_EQ(trial(canaries_have({0, 0, "", 1}, {}, 30)).canary_result, CanaryResult::kGood);
}

TEST(Judge, AFewGoodRequestsDoNotClearAQuietCanary) {
    const Pattern now_and_then = [](int sidecar, int second) {
        return Traffic{sidecar < 3 && second > 0 && second % 15 < 3 ? 1.0 : 0.0, 500, "", 2};
    };
    EXPECT_EQ(trial(now_and_then).canary_result, CanaryResult::kBad);
    for (std::uint64_t seed = 0; seed < 50; ++seed)
        EXPECT_NE(trial(canaries_have({0.01, 500, "", 2}, {0.01, 500, "", 2}), seed, 6).canary_result,
                  CanaryResult::kBad);
}

TEST(Judge, WaitsForFiftyRequests) {
    EXPECT_EQ(trial([](int, int second) { return Traffic{0, 0, "", second % 5 == 0 ? 1 : 0}; }).canary_result,
              CanaryResult::kTooFew);
}

// Each sidecar fails 0.1% of its requests, and about once a minute half of a second's requests.
TEST(Judge, UndoesAtMostOneOfFourHundredHealthyTrialsWithBursts) {
    const bool full = std::getenv("OUTRIDER_LONG") != nullptr;
    const int trials = full ? 2000 : 400;
    Random random(7);
    const Pattern bursts = [&](int, int) { return Traffic{random.below(60) == 0 ? 0.5 : 0.001}; };
    int undone = 0;
    for (int i = 0; i < trials; ++i)
        undone += trial(bursts, random.next(), full ? 30 : 6).canary_result == CanaryResult::kBad ? 1 : 0;
    std::printf("%d of %d healthy trials are undone\n", undone, trials);
    EXPECT_LE(undone, trials / 400);
}

}  // namespace
}  // namespace outrider::rollout::judge_test
