#include "filters/idempotency/rules/claim_state.h"

#include <deque>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include <gtest/gtest.h>

namespace outrider::idempotency::claim_state_test {
namespace {

using enum ClaimEvent;
using enum ClaimEffect;

// Pairs a request's state with what its store and its timer know. The store and the timer see only events and
// effects.
struct Scenario {
    enum Call { kNoCall, kFirstClaim, kSecondClaim, kSettlement };

    ClaimState state;
    Call call = kNoCall;
    bool has_claim = false;
    bool timer_runs = false;
    bool reported = false;
    bool gave_up = false;

    auto key() const {
        return std::tuple(state.phase, state.plan, state.displaced, call, has_claim, timer_runs, reported,
                          gave_up);
    }

    // The store replies only while a call is pending. Nearly every other event may occur at any time.
    std::vector<ClaimEvent> possible_events() const {
        std::vector<ClaimEvent> events{kSendLater, kSendSoon,   kSendNow, kHoldExpired,
                                       kReport,    kClientLeft, kEnd};
        if (!reported && !gave_up) events.push_back(kAsk);
        if (call == kFirstClaim || call == kSecondClaim) events.insert(events.end(), {kGranted, kRefused});
        if (call == kSecondClaim && !reported) events.push_back(kDisplaced);
        if (call == kSettlement) events.push_back(kSettled);
        return events;
    }

    Scenario after(ClaimEvent event) const {
        Scenario next = *this;
        next.state = next_claim_state(state, event).next;
        if (event == kGranted || event == kRefused || event == kDisplaced || event == kSettled)
            next.call = kNoCall;
        if (event == kGranted) next.has_claim = true;
        if (event == kReport && state.is_owner()) next.reported = true;
        if (event == kEnd && has_claim) next.gave_up = true;
        if (event == kHoldExpired || event == kSendNow) next.timer_runs = false;
        return next;
    }

    Scenario after(ClaimEffect effect) const {
        Scenario next = *this;
        if (effect == kClaim) next.call = kFirstClaim;
        if (effect == kClaimAgain) next.call = kSecondClaim;
        if (effect == kSettle || effect == kConfirmRelease) next.call = kSettlement;
        if (effect == kSettle) next.has_claim = false;
        if (effect == kLimitHold || effect == kExtendHold) next.timer_runs = true;
        return next;
    }
};

struct Step {
    std::string path;  // the numbers of its events
    Scenario from;
    ClaimEvent event;
    ClaimEffect effect = next_claim_state(from.state, event).effect;
    Scenario before_effect = from.after(event);
    Scenario to = before_effect.after(effect);
};

// Returns every step from every reachable Scene. Each path, however long, consists of these steps.
std::vector<Step> all_steps() {
    std::vector<Step> steps;
    std::set<decltype(Scenario{}.key())> seen{Scenario{}.key()};
    for (std::deque<std::pair<std::string, Scenario>> open{{"events", Scenario{}}}; !open.empty();
         open.pop_front()) {
        const auto& [path, scenario] = open.front();
        for (const ClaimEvent event : scenario.possible_events()) {
            const Step step{path + " " + std::to_string(static_cast<int>(event)), scenario, event};
            if (seen.insert(step.to.key()).second) open.emplace_back(step.path, step.to);
            steps.push_back(step);
        }
    }
    return steps;
}

std::vector<ClaimEffect> effects_of(const std::vector<ClaimEvent>& events) {
    std::vector<ClaimEffect> effects;
    ClaimState state;
    for (const ClaimEvent event : events) {
        const auto [next, effect] = next_claim_state(state, event);
        state = next;
        if (effect != kNone) effects.push_back(effect);
    }
    return effects;
}

TEST(ClaimState, StateExplorationReachesEveryPhase) {
    std::set<ClaimPhase> phases;
    for (const Step& step : all_steps())
        phases.insert(step.to.state.phase);
    EXPECT_EQ(phases.size(), static_cast<std::size_t>(ClaimPhase::kDone) + 1);
}

TEST(ClaimState, AnOwnerWritesOnlyWithItsClaimAndKeepsThatUntilItsReport) {
    for (const Step& step : all_steps()) {
        ASSERT_FALSE(step.to.state.may_send() && (!step.to.has_claim || step.to.reported)) << step.path;
        ASSERT_FALSE(step.from.state.may_send() && !step.to.has_claim && step.event != kReport) << step.path;
    }
}

TEST(ClaimState, EachGrantedClaimIsSettledOnceUnlessTheRequestGivesUp) {
    for (const Step& step : all_steps()) {
        ASSERT_FALSE(step.effect == kSettle && !step.before_effect.has_claim) << step.path;
        ASSERT_FALSE(step.event == kGranted && step.from.has_claim) << step.path;
        ASSERT_FALSE(step.to.state.has_outcome() && step.to.has_claim && !step.to.gave_up) << step.path;
    }
}

TEST(ClaimState, AtMostOneCallIsOutstandingAndNoneAtTheEnd) {
    for (const Step& step : all_steps()) {
        const bool calls = Scenario{}.after(step.effect).call != Scenario::kNoCall;
        ASSERT_FALSE(calls && step.before_effect.call != Scenario::kNoCall) << step.path;
        ASSERT_FALSE(step.effect == kCancelClaim && step.to.call != Scenario::kFirstClaim) << step.path;
        ASSERT_FALSE(step.to.state.phase == ClaimPhase::kDone && step.to.call != Scenario::kNoCall)
            << step.path;
    }
}

TEST(ClaimState, EachWaitHasACallOrATimerThatEndsIt) {
    for (const Step& step : all_steps()) {
        const ClaimState& state = step.to.state;
        if (step.to.call != Scenario::kNoCall) continue;
        ASSERT_FALSE(state.is_waiting() && step.to.has_claim && !step.to.timer_runs) << step.path;
        ASSERT_FALSE(state.is_owner() && state.plan != kSendLater && !step.to.has_claim) << step.path;
        ASSERT_FALSE(step.to.reported && state.phase != ClaimPhase::kDone) << step.path;
    }
}

TEST(ClaimState, OnlyARequestThatIsNextInLineExtendsItsHold) {
    EXPECT_EQ(
        effects_of({kAsk, kGranted, kSendLater, kHoldExpired, kSettled, kSendSoon, kGranted, kSendLater}),
        (std::vector{kClaim, kLimitHold, kSettle, kClaimAgain, kExtendHold, kLimitHold}));
}

TEST(ClaimState, ADisplacedRequestKeepsItsNextClaim) {
    EXPECT_EQ(effects_of({kAsk, kGranted, kSendLater, kHoldExpired, kSettled, kSendSoon, kDisplaced, kGranted,
                          kSendLater, kHoldExpired}),
              (std::vector{kClaim, kLimitHold, kSettle, kClaimAgain, kClaim}));
}

}  // namespace
}  // namespace outrider::idempotency::claim_state_test
