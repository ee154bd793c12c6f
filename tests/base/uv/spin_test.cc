// Tests busy polling on a real loop, by asking libuv what its next poll would do.
// tests/base/spin_policy_test.cc tests the policy.
#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::spin_test {
namespace {

using http::test::LoopRun;
using namespace std::chrono_literals;

// One turn with an event in it; true when the poll behind it would not sleep.
bool polls_after_an_event(LoopRun& run) {
    run.in_event([] {});
    run.loop().post([] {});
    uv_run(run.loop().raw(), UV_RUN_ONCE);
    // Decided before the poll of the turn that follows the event.
    uv_run(run.loop().raw(), UV_RUN_NOWAIT);
    return uv_backend_timeout(run.loop().raw()) == 0;
}

TEST(LoopSpin, PollsOnlyWhileAResponseIsAwaited) {
    LoopRun run;
    run.loop().spin(1h);
    EXPECT_FALSE(polls_after_an_event(run));
    run.loop().response_awaited();
    EXPECT_TRUE(polls_after_an_event(run));
    run.loop().response_awaited();
    run.loop().response_ended();
    EXPECT_TRUE(polls_after_an_event(run)) << "one is left";
    run.in_event([&] { run.loop().response_ended(); });
    EXPECT_FALSE(polls_after_an_event(run));
}

TEST(LoopSpin, SleepsByDefaultAndWhenSwitchedOff) {
    LoopRun run;
    run.loop().response_awaited();
    EXPECT_FALSE(polls_after_an_event(run));
    run.loop().spin(1h);
    EXPECT_TRUE(polls_after_an_event(run));
    run.loop().spin(0s);
    EXPECT_FALSE(polls_after_an_event(run));
}

TEST(LoopSpin, ATimerStillFiresMeanwhile) {
    LoopRun run;
    run.loop().spin(1h);
    run.loop().response_awaited();
    bool fired = false;
    run.in_event([&] { run.loop().after(5ms, [&] { fired = true; }); });
    EXPECT_TRUE(run.until([&] { return fired; }));
}

TEST(LoopSpin, SleepsWhenItsTimeIsSpent) {
    LoopRun run;
    run.loop().spin(1ms);
    run.loop().response_awaited();
    run.in_event([] {});
    // Without an event polling ends by itself; UV_RUN_NOWAIT never sleeps, so this counts turns, not time.
    EXPECT_TRUE(run.until([&] {
        uv_run(run.loop().raw(), UV_RUN_NOWAIT);
        return uv_backend_timeout(run.loop().raw()) != 0;
    }));
}

}  // namespace
}  // namespace outrider::uv::spin_test
