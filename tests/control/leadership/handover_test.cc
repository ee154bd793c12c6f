#include "control/leadership/handover.h"

#include <gtest/gtest.h>

namespace outrider::leadership::handover_test {
namespace {

using namespace std::chrono_literals;
using Step = RequestWait::Step;

constexpr Instant t0{1h};

TEST(HandoverLimits, TheDefaultHoldCoversACrashOrAnUrgentStopAndThenAStart) {
    EXPECT_EQ((HandoverLimits{.lease = 5s}.hold()), 7s);
    EXPECT_EQ((HandoverLimits{.lease = 5s, .start_timeout = 60s, .stop_timeout = 2s}.hold()), 67s);
    EXPECT_EQ((HandoverLimits{.lease = 5s, .start_timeout = 60s, .stop_timeout = 10s}.hold()), 73s);
    EXPECT_EQ((HandoverLimits{.lease = 5s, .configured_hold = 1s, .start_timeout = 60s}.hold()), 1s);
}

TEST(HandoverLimits, ATransferAndAnUnhealthyLeaderWaitTheWholeDrainTimeout) {
    for (const Duration stop : {10s, 25s, 60s}) {
        const HandoverLimits limits{.drain_timeout = 25s, .stop_timeout = stop};
        EXPECT_EQ(limits.request_wait(Handover::kPlanned), 25s);
        EXPECT_EQ(limits.request_wait(Handover::kUnhealthy), 25s);
    }
}

TEST(HandoverLimits, DrainTimeoutAndStopTimeoutAddUp) {
    const HandoverLimits limits{.lease = 5s, .drain_timeout = 25s, .stop_timeout = 30s};
    EXPECT_EQ(limits.request_wait(Handover::kPlanned), 25s);
    EXPECT_EQ(limits.request_wait(Handover::kUrgent), 1s);
    EXPECT_EQ(limits.planned_time_max(), 25s + 30s + kSuccessorWaitMax + 5s);
}

TEST(RequestWait, SweepsUntilItsLimitThenAbortsOnceThenReportsStuck) {
    RequestWait wait;
    EXPECT_EQ(wait.step(t0, 25s), Step::kSweep);
    EXPECT_EQ(wait.step(t0 + 5ms, 25s), Step::kWait);
    EXPECT_EQ(wait.step(t0 + 24s, 25s), Step::kSweep);
    EXPECT_EQ(wait.step(t0 + 25s, 25s), Step::kAbort);
    EXPECT_EQ(wait.step(t0 + 25999ms, 25s), Step::kWait);
    EXPECT_EQ(wait.step(t0 + 26s, 25s), Step::kStuck);
}

TEST(RequestWait, WaitsLessOnceTheHandoverIsUrgent) {
    RequestWait wait;
    wait.step(t0, 25s);
    EXPECT_EQ(wait.step(t0 + 5s, 1s), Step::kSweep);
    EXPECT_EQ(wait.step(t0 + 6s, 1s), Step::kAbort);
}

TEST(RequestWait, AbortsBeforeItIsStuckEvenAfterAPause) {
    RequestWait wait;
    wait.step(t0, 1s);
    EXPECT_EQ(wait.step(t0 + 1min, 1s), Step::kAbort);
}

// Returns the time at which a handover aborts the remaining requests. Responses arrive twice a second for
// `responds_for`, an idempotency key is at stake for `key_for`, and no member is eligible to lead for
// `alone_for`.
Duration abort_after(Handover kind, Duration responds_for, Duration key_for, Duration interval = 0s,
                     Duration alone_for = 0s) {
    RequestWait wait;
    for (Duration time{};; time += 100ms) {
        const RequestWait::Requests requests{
            .write_responses = static_cast<std::uint64_t>(std::min(time, responds_for) / 500ms),
            .has_writes = true,
            .abort_leaves_unknown_key = time <= key_for};
        const RequestWait::WriteGrace write_grace{.check_interval = interval,
                                                  .nobody_may_lead = time <= alone_for};
        const Duration limit = wait.limit_for(kind, {.drain_timeout = 25s}, requests, write_grace, t0 + time);
        if (wait.step(t0 + time, limit) == Step::kAbort) return time;
    }
}

TEST(RequestWait, AnUnhealthyLeaderWaitsOnlyForResponsesOrKeys) {
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 0s), 1s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 4s, 0s), 5s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 10s), 11s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 1h, 1h), 25s);
    EXPECT_EQ(abort_after(Handover::kPlanned, 0s, 0s), 25s);
    EXPECT_EQ(abort_after(Handover::kUrgent, 1h, 1h), 1s);
}

TEST(RequestWait, AnUnhealthyLeaderAbortsNothingWithinOneIntervalOfItsCheck) {
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 0s, 100ms), 1s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 0s, 2s), 2s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 1h, 30s), 30s);
}

TEST(RequestWait, AnUnhealthyLeadersWaitBeginsOnceAMemberMayLead) {
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 0s, 2s, 40s), 42s);
    EXPECT_EQ(abort_after(Handover::kUnhealthy, 0s, 1h, 2s, 40s), 65s);
    EXPECT_EQ(abort_after(Handover::kPlanned, 0s, 0s, 2s, 40s), 25s);
    EXPECT_EQ(abort_after(Handover::kUrgent, 0s, 0s, 2s, 40s), 1s);
}

TEST(RequestWait, ReadsAloneAreNotAwaitedForAnIntervalOfTheCheck) {
    RequestWait wait;
    const auto limit_at = [&wait](Instant now) {
        return wait.limit_for(Handover::kUnhealthy, {.drain_timeout = 25s}, {}, {.check_interval = 10s}, now);
    };
    EXPECT_EQ(limit_at(t0), 25s);
    EXPECT_EQ(limit_at(t0 + 1s), 0s);
}

TEST(RequestWait, UnhealthyLeaderWithoutSuccessorWaitsOnlyForWrites) {
    RequestWait wait;
    const auto limit_at = [&wait](Instant now, RequestWait::Requests requests, Handover kind) {
        return wait.limit_for(kind, {.drain_timeout = 25s}, requests,
                              {.check_interval = 10s, .nobody_may_lead = true}, now);
    };
    EXPECT_EQ(limit_at(t0, {.has_writes = true}, Handover::kUnhealthy), 25s);
    EXPECT_EQ(limit_at(t0 + 60s, {.has_writes = true}, Handover::kUnhealthy), 25s);
    EXPECT_EQ(limit_at(t0 + 61s, {}, Handover::kUnhealthy), 0s);
    EXPECT_EQ(limit_at(t0 + 61s, {}, Handover::kPlanned), 25s);
}

TEST(HoldClock, AddsUpTheWaitsUntilAPlannedHandover) {
    HoldClock clock;
    EXPECT_EQ(clock.spent(t0), 0s);
    clock.run(t0);
    clock.run(t0 + 1s);
    clock.stop(t0 + 2s);
    EXPECT_EQ(clock.spent(t0 + 1min), 2s);
    clock.run(t0 + 1min);
    EXPECT_EQ(clock.spent(t0 + 61s), 3s);
    clock.restart(t0 + 62s);
    EXPECT_EQ(clock.spent(t0 + 63s), 1s);
}

}  // namespace
}  // namespace outrider::leadership::handover_test
