#include "base/uv/fine_timers.h"

#include <functional>
#include <memory>
#include <vector>

#include <gtest/gtest.h>
#include <sys/resource.h>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::fine_timers_test {
namespace {

using namespace std::chrono_literals;

struct Alarm final : FineTimer {
    void on_timeout(Instant now) override {
        fired.push_back(now);
        then();
    }
    std::vector<Instant> fired;
    std::function<void()> then = [] {};
};

class FineTimersTest : public testing::Test {
  protected:
    // Advances the timer wheel by an hour, so that it fires nothing and only the file descriptor can fire a
    // timer.
    void stop_the_wheel() { run_.loop().timers().advance(read_clock() + 1h); }

    http::test::LoopRun run_;
    FineTimers timers_{run_.loop()};
};

TEST_F(FineTimersTest, EachTimerFiresOnceWithoutTheWheelAndNeverEarly) {
    stop_the_wheel();
    Alarm late;
    Alarm early;
    const Instant began = run_.loop().now();
    timers_.schedule(late, 900us);
    timers_.schedule(early, 0us);
    ASSERT_TRUE(run_.until([&] { return !late.fired.empty(); }));
    EXPECT_GE(late.fired.front(), began + 900us);
    EXPECT_EQ(early.fired.size(), 1U);
    EXPECT_FALSE(early.scheduled());
}

TEST_F(FineTimersTest, ACallbackMayCancelDestroyAndScheduleTimers) {
    stop_the_wheel();
    Alarm first;
    Alarm cancelled;
    auto destroyed = std::make_unique<Alarm>();
    first.then = [&] {
        run_.loop().cancel(cancelled);
        destroyed.reset();
        timers_.schedule(first, 0us);
    };
    for (Alarm* const alarm : {&first, &cancelled, destroyed.get()})
        timers_.schedule(*alarm, 0us);
    ASSERT_TRUE(run_.until([&] { return first.fired.size() >= 3; }));
    EXPECT_TRUE(cancelled.fired.empty());
}

TEST_F(FineTimersTest, ATimerFiresWithoutAFreeDescriptor) {
    // UBSan needs a pipe the first time that it checks a type, so use all the types before lowering the
    // descriptor limit.
    FineTimers other_timers(run_.loop());
    Alarm other_alarm;
    other_timers.schedule(other_alarm, 1h);

    rlimit usual{};
    ASSERT_EQ(::getrlimit(RLIMIT_NOFILE, &usual), 0);
    const rlimit none{.rlim_cur = 0, .rlim_max = usual.rlim_max};
    Alarm alarm;
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &none), 0);
    timers_.schedule(alarm, 50us);
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &usual), 0);

    // Older versions of libuv would sleep after the timer, within the same turn.
    alarm.then = [&] { run_.loop().post([] {}); };
    EXPECT_TRUE(run_.until([&] { return !alarm.fired.empty(); }));
}

}  // namespace
}  // namespace outrider::uv::fine_timers_test
