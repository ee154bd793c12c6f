#include "filters/retry/next_step.h"

#include <initializer_list>
#include <set>
#include <vector>

#include <gtest/gtest.h>

#include "tests/filters/retry/budget_window.h"

namespace outrider::filters::next_step_test {
namespace {
using namespace std::chrono_literals;

using Action = Step::Action;
using End = AttemptEnd;
using Why = ResendReason;

const Instant t0{1000s};

Step fails(Why why) {
    return {.action = Action::kFail, .reason = why};
}
Step accepts(Why why) {
    return {.action = Action::kAccept, .reason = why};
}
Step resends(Why why, std::optional<Duration> backoff = {}) {
    return {.action = Action::kResend, .reason = why, .backoff = backoff};
}
Step reconnects(Why why, std::optional<Duration> backoff = {}) {
    return {.action = Action::kResend, .reason = why, .backoff = backoff, .fresh = true};
}

const Step kProbes{.action = Action::kAwaitProbe, .reason = Why::kProbePending};

struct Row {
    AttemptResult result;
    CallSituation call;
    Step step;
    CallHistory history{.attempts = 1, .delivered = 1};
};

struct NextStep : testing::Test {
    RetryLimits limits{.attempts = 3, .statuses = {503}, .backoff_base = 0s, .backoff_max = 5s};
    RetryBudget budget{0, 1e9};
    Random random{1};

    std::optional<RouteRetry> route() { return RouteRetry{limits, budget, random, t0}; }

    void check(const std::optional<RouteRetry>& retry, std::initializer_list<Row> rows) {
        for (const Row& row : rows) {
            const Step step = next_step(row.history, row.result, row.call, retry);
            EXPECT_TRUE(step == row.step) << "row " << &row - rows.begin() << ": " << to_string(step.reason);
        }
    }

    // Ends every attempt of a call in the same way, and returns the number of attempts.
    std::uint32_t attempts_until_end(const AttemptResult& result, const CallSituation& call,
                                     const std::optional<RouteRetry>& retry = {}) {
        CallHistory history;
        for (history.attempts = 1; history.attempts < 100; ++history.attempts) {
            const Step step = next_step(history, result, call, retry);
            history.record(result, step);
            if (step.action != Action::kResend) break;
        }
        return history.attempts;
    }
};

AttemptResult unsent(End end) {
    return {.end = end, .delivery = Delivery::kNotSent};
}
AttemptResult unprocessed(End end) {
    return {.end = end, .delivery = Delivery::kUnprocessed};
}
AttemptResult status(int code) {
    return {.end = End::kStatus, .status = code};
}
const AttemptResult kReset{.end = End::kReset};
const AttemptResult kReusedReset{.end = End::kReset, .reused = true};
const AttemptResult kReturned{.end = End::kReset, .reused = true, .returned = true};
const AttemptResult kRefusedStream{
    .end = End::kReset, .delivery = Delivery::kUnprocessed, .stream_refused = true};
const CallSituation kGet{.retryable = true, .read_only = true};
const CallSituation kPost{};
const CallSituation kBodyLost{.retryable = true, .body_replayable = false};
const CallSituation kKeyed{.retryable = true, .no_implicit_retry = true};

TEST_F(NextStep, AnyRequestWithoutAConnectionIsResentUntilHoldIsOver) {
    const AttemptResult refused = unsent(End::kConnectFailed);
    const CallSituation late{.hold_over = true, .endpoints = 2, .other_endpoint = true};
    const CallSituation two{.endpoints = 2, .other_endpoint = true};
    for (const auto& retry : {route(), std::optional<RouteRetry>()}) {
        check(retry, {
                         {refused, kPost, resends(Why::kNoConnection)},
                         {refused, {.panic = true}, resends(Why::kNoConnection, 50ms)},
                         {unsent(End::kNoResources), kPost, resends(Why::kNoConnection, 50ms)},
                         {refused, kBodyLost, fails(Why::kBodyNotReplayable)},
                         {refused, {.hold_over = true}, fails(Why::kHoldOver)},
                         {refused, late, resends(Why::kNoConnection)},
                         {refused, late, fails(Why::kHoldOver), {.attempts = 2, .unconnected = 1}},
                         {unsent(End::kHandshakeRefused), kPost, fails(Why::kWouldFailAgain)},
                         {unsent(End::kHandshakeRefused), two, resends(Why::kNoConnection)},
                         {unsent(End::kHandshakeFailed), kPost, resends(Why::kHandshakeBrokeOff, 10ms)},
                     });
    }
}

TEST_F(NextStep, AnyRequestThatAnotherServiceRefusedIsResent) {
    const AttemptResult refused = unprocessed(End::kMisdirected);
    const Step again = resends(Why::kMisdirected, 0s);
    for (const auto& retry : {route(), std::optional<RouteRetry>()}) {
        check(retry, {
                         {refused, kPost, again},
                         {refused, kKeyed, again},
                         {refused, kBodyLost, fails(Why::kBodyNotReplayable)},
                         {refused, {.hold_over = true}, fails(Why::kHoldOver)},
                         {refused,
                          {.hold_over = true, .other_endpoint = true},
                          again,
                          {.attempts = 3, .misdirected = 2}},
                     });
    }
    EXPECT_EQ(attempts_until_end(refused, {.other_endpoint = true}), 65U);
    // The refusals do not use up the implicit retry.
    check({}, {{kReset, kGet, reconnects(Why::kImplicitRetry, 10ms), {.attempts = 3, .misdirected = 2}}});
}

TEST_F(NextStep, AnyUnprocessedRequestIsResent) {
    const AttemptResult goaway{.end = End::kReset, .delivery = Delivery::kUnprocessed, .reused = true};
    check({}, {
                  {kRefusedStream, kPost, reconnects(Why::kUnprocessed, 0s)},
                  {goaway, kPost, resends(Why::kUnprocessed, 0s)},
                  {unprocessed(End::kReset), kPost, resends(Why::kUnprocessed, 10ms)},
                  {kRefusedStream, kBodyLost, fails(Why::kBodyNotReplayable)},
                  {unprocessed(End::kTimeout), kGet, fails(Why::kWouldFailAgain)},
                  {unprocessed(End::kTimeout), {.other_endpoint = true}, resends(Why::kUnprocessed, 10ms)},
                  {unprocessed(End::kHeadTooLarge), {.other_endpoint = true}, fails(Why::kWouldFailAgain)},
              });
}

TEST_F(NextStep, MovesBetweenBusyServersHaveTheirOwnBound) {
    CallHistory history;
    const CallSituation call{.other_endpoint = true};
    for (int moves = 0; moves <= kBusyServersMax; ++moves) {
        ++history.attempts;
        const Step step = next_step(history, unprocessed(End::kTimeout), call, std::nullopt);
        EXPECT_EQ(step.action, moves < kBusyServersMax ? Action::kResend : Action::kFail);
        history.record(unprocessed(End::kTimeout), step);
    }
    EXPECT_EQ(history.counted_attempts(), 1u);
    EXPECT_EQ(next_step(history, kRefusedStream, call, std::nullopt).action, Action::kResend);
}

TEST_F(NextStep, AResetIsRetriedImplicitlyOnlyIfThatIsHarmless) {
    check({}, {
                  {kReset, kGet, reconnects(Why::kImplicitRetry, 10ms)},
                  {kReset,
                   kGet,
                   reconnects(Why::kImplicitRetry, 10ms),
                   {.attempts = 3, .unconnected = 1, .unprocessed = 1}},
                  {kReset, kGet, fails(Why::kAlreadyResent), {.attempts = 2}},
                  {kReset, kPost, fails(Why::kNotSafe)},
                  {kReset, kKeyed, fails(Why::kNoImplicitRetry)},
                  {kReset, kBodyLost, fails(Why::kBodyNotReplayable)},
                  {kReturned, kKeyed, reconnects(Why::kReturned)},
                  {kReturned, kPost, fails(Why::kNotSafe)},
                  {{.end = End::kTimeout}, kGet, fails(Why::kNotListed)},
                  {{.end = End::kOther}, kGet, fails(Why::kNotListed)},
              });
}

AttemptResult probed(AttemptResult result, Probe probe) {
    result.probe = probe;
    return result;
}

TEST_F(NextStep, ARequestAwaitsTheProbeOnlyIfItsResultMatters) {
    const AttemptResult closed = probed(kReset, Probe::kPending);
    const CallSituation put{.retryable = true};
    const CallHistory second{.attempts = 2, .delivered = 2, .free_repeats = 1};
    CallSituation two = kGet, hurried = kGet, unheld = kGet, keyed = kGet;
    two.other_endpoint = true;
    hurried.time_left = kProbeTime;
    unheld.hold_over = true;
    keyed.no_implicit_retry = true;
    check({}, {
                  {closed, kGet, kProbes},
                  {closed, put, kProbes},
                  {closed, kPost, fails(Why::kNotSafe)},
                  {closed, keyed, fails(Why::kNoImplicitRetry)},
                  {closed, kBodyLost, fails(Why::kBodyNotReplayable)},
                  {closed, two, reconnects(Why::kImplicitRetry, 10ms)},
                  {closed, hurried, reconnects(Why::kImplicitRetry, 10ms)},
                  {closed, unheld, reconnects(Why::kImplicitRetry, 10ms)},
                  {closed, two, kProbes, second},
                  {closed, put, fails(Why::kAlreadyResent), second},
                  {closed, kGet, fails(Why::kAlreadyResent), {.attempts = 3, .free_repeats = 2}},
              });
    check(route(), {{closed, kGet, resends(Why::kRouteRetry)}, {closed, kGet, kProbes, {.attempts = 3}}});
}

TEST_F(NextStep, OnlyASafeRequestIsRepeatedBecauseItsEndpointRefuses) {
    const AttemptResult refusing = probed(kReset, Probe::kRefusing);
    const AttemptResult accepting = probed(kReset, Probe::kAccepting);
    const CallSituation put{.retryable = true};
    check({}, {
                  {refusing, kGet, resends(Why::kEndpointRefusing)},
                  {refusing, put, reconnects(Why::kImplicitRetry, 10ms)},
                  {refusing, kPost, fails(Why::kNotSafe)},
                  {accepting, kGet, reconnects(Why::kImplicitRetry, 10ms)},
              });
    EXPECT_EQ(attempts_until_end(refusing, kGet), 3u);
    EXPECT_EQ(attempts_until_end(refusing, put), 2u);
    EXPECT_EQ(attempts_until_end(accepting, kGet), 2u);
}

TEST_F(NextStep, AnyRequestThatWasNotSentWaitsForARefusingEndpoint) {
    for (const AttemptResult& result :
         {unsent(End::kReset), unsent(End::kHandshakeFailed), unprocessed(End::kReset)}) {
        const CallHistory spent{.attempts = 9, .unprocessed = 4, .handshake_retried = true};
        check({}, {
                      {probed(result, Probe::kPending), kPost, kProbes, spent},
                      {probed(result, Probe::kRefusing), kPost, resends(Why::kNoConnection), spent},
                      {probed(result, Probe::kRefusing), {.hold_over = true}, fails(Why::kHoldOver)},
                      {probed(result, Probe::kAccepting), kPost, fails(Why::kAlreadyResent), spent},
                  });
    }
    check({},
          {{probed(unsent(End::kReset), Probe::kAccepting), kPost, reconnects(Why::kImplicitRetry, 10ms)}});
}

TEST_F(NextStep, RoutePolicyDecidesWhenNoFreeResendApplies) {
    check(route(), {
                       {kReusedReset, kGet, reconnects(Why::kImplicitRetry, 10ms)},
                       {kReset, kGet, resends(Why::kRouteRetry)},
                       {kReusedReset, kKeyed, resends(Why::kRouteRetry)},
                       {kReset, kGet, fails(Why::kAttemptsSpent), {.attempts = 3}},
                       {{.end = End::kTimeout}, kPost, fails(Why::kNotSafe)},
                       {unsent(End::kReset), kPost, resends(Why::kRouteRetry)},
                       {kRefusedStream,
                        kPost,
                        resends(Why::kRouteRetry),
                        {.attempts = 2, .unprocessed = 1, .stream_refused = true}},
                       {kReset, {.retryable = true, .time_left = 0s}, fails(Why::kDeadline)},
                       {kReset, {.retryable = true, .response_begun = true}, fails(Why::kResponseBegun)},
                   });
    budget.configure(0, 0);
    check(route(), {{kReset, kGet, fails(Why::kBudget)}, {status(503), kGet, accepts(Why::kBudget)}});
}

TEST_F(NextStep, AResponseIsDeliveredUnlessTheRouteRetriesIt) {
    const AttemptResult later{.end = End::kStatus, .status = 503, .retry_after = 2s};
    check({}, {{status(503), kGet, accepts(Why::kNotListed)}});
    check(route(),
          {
              {status(503), kGet, resends(Why::kRouteRetry, 0s)},
              {status(500), kGet, accepts(Why::kNotListed)},
              {status(503), kPost, accepts(Why::kNotSafe)},
              {{.end = End::kStatus, .delivery = Delivery::kUnprocessed, .status = 503},
               kPost,
               accepts(Why::kNotSafe)},
              {status(503), {.retryable = true, .pinned = true}, accepts(Why::kPinned)},
              {{.end = End::kStatus, .status = 503, .forbids_retry = true}, kGet, accepts(Why::kPushback)},
              {later, kGet, resends(Why::kRouteRetry, 2s)},
              {later, {.retryable = true, .other_endpoint = true}, resends(Why::kRouteRetry, 0s)},
          });
}

TEST_F(NextStep, OnlyTheFirstResendOfADeduplicatedRequestAfterAResetIsFree) {
    budget.configure(0, 0);
    for (const bool owns_key : {false, true}) {
        const CallSituation call{.retryable = true, .no_implicit_retry = owns_key, .deduplicated = true};
        const Step resent = reconnects(Why::kImplicitRetry, 10ms);
        check(route(), {
                           {kReset, call, resent},
                           {kReusedReset, call, resent},
                           {kReset, call, resent, {.attempts = 2, .delivered = 1, .unconnected = 1}},
                           {kReset, call, fails(Why::kBudget), {.attempts = 2, .delivered = 2}},
                           {{.end = End::kTimeout}, call, fails(Why::kBudget)},
                           {status(503), call, accepts(Why::kBudget)},
                       });
        EXPECT_EQ(attempts_until_end(kReset, call), 2u);
    }
}

TEST_F(NextStep, ADeduplicatedRequestLeavesADeadReplicaOnceWithoutBudget) {
    budget.configure(0, 0);
    const AttemptResult down{.end = End::kStatus, .status = 503, .replica_down = true};
    const CallSituation call{.retryable = true, .deduplicated = true, .other_endpoint = true};
    CallSituation late = call;
    late.late = true;
    check(route(), {
                       {down, call, resends(Why::kReplicaDown, 0s)},
                       {down, call, accepts(Why::kBudget), {.attempts = 2, .delivered = 1}},
                       {down, late, accepts(Why::kLate)},
                       {down, {.retryable = true, .deduplicated = true}, accepts(Why::kBudget)},
                       {down, {.retryable = true, .other_endpoint = true}, accepts(Why::kBudget)},
                       {status(503), call, accepts(Why::kBudget)},
                   });
}

TEST_F(NextStep, ALateRequestIsNeverResent) {
    const CallSituation late{.retryable = true, .late = true};
    check(route(), {
                       {kReset, late, fails(Why::kLate)},
                       {kRefusedStream, late, fails(Why::kLate)},
                       {unsent(End::kConnectFailed), late, fails(Why::kLate)},
                       {status(503), late, accepts(Why::kLate)},
                   });
}

TEST_F(NextStep, AProxysRefusalDoesNotHideAnEarlierWrite) {
    const AttemptResult refusal{.end = End::kStatus, .status = 503, .proxy_refusal = true};
    const CallSituation put{.retryable = true};
    const CallHistory second{.attempts = 2, .delivered = 2};
    check({}, {
                  {refusal, put, fails(Why::kNotListed), second},
                  {refusal, put, accepts(Why::kNotListed)},
                  {refusal, kGet, accepts(Why::kNotListed), second},
                  {status(503), put, accepts(Why::kNotListed), second},
              });
}

TEST_F(NextStep, TheHistoryBoundsEveryKindOfResend) {
    EXPECT_EQ(attempts_until_end(kReset, kGet), 2u);
    EXPECT_EQ(attempts_until_end(kRefusedStream, kPost), 2u);
    EXPECT_EQ(attempts_until_end(unprocessed(End::kReset), kPost), 5u);
    EXPECT_EQ(attempts_until_end(unsent(End::kHandshakeFailed), kPost), 2u);
    EXPECT_EQ(attempts_until_end(status(503), kGet, route()), 3u);
    const CallSituation late{.hold_over = true, .endpoints = 7, .other_endpoint = true};
    EXPECT_EQ(attempts_until_end(unsent(End::kConnectFailed), late), 7u);
}

// Returns every possible result, including those that a real upstream cannot cause.
std::vector<AttemptResult> all_results() {
    std::vector<AttemptResult> results;
    for (int end = 0; end <= static_cast<int>(End::kOther); ++end) {
        const bool response = static_cast<End>(end) == End::kStatus;
        for (const Delivery delivery :
             {Delivery::kNotSent, Delivery::kUnprocessed, Delivery::kMaybeExecuted}) {
            for (unsigned bits = 0; bits < 32u; ++bits) {
                const auto bit = [bits](int n) { return (bits >> n & 1) != 0; };
                AttemptResult& result = results.emplace_back();
                result.end = static_cast<End>(end);
                result.delivery = delivery;
                if (response) {
                    result.status = bit(0) ? 503 : 404;
                    if (bit(1)) result.retry_after = 1s;
                    result.forbids_retry = bit(2);
                    result.proxy_refusal = bit(3);
                    result.replica_down = bit(4);
                } else {
                    result.reused = bit(0);
                    result.returned = bit(1);
                    result.stream_refused = bit(2);
                    result.probe = static_cast<Probe>(bits >> 3);
                }
            }
        }
    }
    return results;
}

std::vector<CallSituation> all_situations() {
    std::vector<CallSituation> situations;
    for (unsigned bits = 0; bits < 1u << 10; ++bits) {
        const auto bit = [bits](int n) { return (bits >> n & 1) != 0; };
        situations.push_back({.retryable = bit(0),
                              .read_only = bit(1),
                              .no_implicit_retry = bit(2),
                              .deduplicated = bit(9),
                              .body_replayable = bit(3),
                              .pinned = bit(4),
                              .response_begun = bit(5),
                              .hold_over = bit(6),
                              .endpoints = 2,
                              .other_endpoint = bit(7),
                              .panic = bit(8)});
    }
    return situations;
}

TEST_F(NextStep, NoInputResendsAnUnsafeRequestThatMayHaveBeenExecuted) {
    const CallHistory histories[] = {{.attempts = 1, .delivered = 1},
                                     {.attempts = 2, .delivered = 2},
                                     {.attempts = 3,
                                      .delivered = 1,
                                      .unconnected = 1,
                                      .unprocessed = 1,
                                      .stream_refused = true,
                                      .handshake_retried = true}};
    const std::optional<RouteRetry> routes[] = {route(), std::nullopt};
    const std::vector<CallSituation> situations = all_situations();
    std::set<Why> reasons;
    std::uint64_t route_retries = 0;
    for (const AttemptResult& result : all_results()) {
        for (const CallSituation& call : situations) {
            for (const CallHistory& history : histories) {
                for (const std::optional<RouteRetry>& retry : routes) {
                    const Step step = next_step(history, result, call, retry);
                    if (step.action != Action::kResend) continue;
                    ASSERT_TRUE(call.retryable || result.delivery != Delivery::kMaybeExecuted)
                        << to_string(step.reason);
                    ASSERT_TRUE(call.body_replayable && !call.response_begun) << to_string(step.reason);
                    reasons.insert(step.reason);
                    route_retries += step.reason == Why::kRouteRetry;
                }
            }
        }
    }
    EXPECT_EQ(reasons.size(), 9u) << "every kind of resend was reached";
    EXPECT_EQ(retries_in_window(budget, t0), route_retries);
}

}  // namespace
}  // namespace outrider::filters::next_step_test
