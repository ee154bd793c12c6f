// Tests the pure rules for open HTTP/2 streams with explicit time: the size of windows, and PINGs.
#include <vector>

#include <gtest/gtest.h>

#include "base/http2/ping_monitor.h"
#include "base/http2/receive_window.h"

namespace outrider::http2::supervision_test {
namespace {

using namespace std::chrono_literals;

constexpr Instant kStart{1h};

// Forwards one window of data in two halves, `took` apart, and grows the window to the size that it then
// requests.
std::uint32_t after_a_window(ReceiveWindow& window, Duration took, Duration round_trip) {
    const std::uint32_t half = window.size() / 2;
    EXPECT_EQ(window.on_forwarded(half, kStart, round_trip), window.size());
    window.grow_to(window.on_forwarded(half, kStart + took, round_trip));
    return window.size();
}

TEST(InitialWindow, NarrowsOnlyWhenManyStreamsWaitAndMemoryIsShort) {
    InitialWindow window;
    EXPECT_FALSE(window.update(kStart, {.held_streams = 1000, .memory_is_short = false}));
    EXPECT_FALSE(window.update(kStart, {.held_streams = 7, .memory_is_short = true}));
    EXPECT_TRUE(window.update(kStart, {.held_streams = 8, .memory_is_short = true, .settings_acked = false}));
    EXPECT_EQ(window.size(), InitialWindow::kNarrow);
}

// nghttp2 keeps each SETTINGS frame until it is acknowledged, so a silent peer must not be sent more of them.
TEST(InitialWindow, WidensAfterACalmSecondAndAnAcknowledgement) {
    InitialWindow window;
    window.update(kStart, {.held_streams = 8, .memory_is_short = true});
    EXPECT_FALSE(window.update(kStart + 5s, {.held_streams = 8, .memory_is_short = true}));
    EXPECT_FALSE(window.update(kStart + 5999ms, {}));
    EXPECT_FALSE(window.update(kStart + 6s, {.settings_acked = false}));
    EXPECT_TRUE(window.update(kStart + 6s, {}));
    EXPECT_EQ(window.size(), kStreamWindow);
}

TEST(InitialWindow, TenAdvancingStreamsASecondLeaveTheirNarrowWindows) {
    InitialWindow window;
    window.update(kStart, {.held_streams = 8, .memory_is_short = true});
    ReceiveWindow stream;
    EXPECT_EQ(window.allow(kStart, stream, stream.on_forwarded(30'000, kStart, 0ms)), kStreamWindow);
    EXPECT_EQ(window.allow(kStart, stream, stream.on_forwarded(4000, kStart, 0ms)), 2 * kStreamWindow);
    EXPECT_EQ(window.allow(kStart + 99ms, stream, kStreamWindowMax), kStreamWindow);
    EXPECT_EQ(window.allow(kStart + 100ms, stream, kStreamWindowMax), kStreamWindowMax);
}

TEST(ReceiveWindow, ReachesItsMaximumInTwoSteps) {
    ReceiveWindow window;
    EXPECT_EQ(after_a_window(window, 1ms, 30ms), 16 * kStreamWindow);
    EXPECT_EQ(window.needed(), 2 * (kStreamWindow - 1));
    EXPECT_EQ(after_a_window(window, 59ms, 30ms), kStreamWindowMax);
    EXPECT_EQ(after_a_window(window, 1ms, 30ms), kStreamWindowMax);
}

TEST(ReceiveWindow, StaysWhenTheWindowIsNotWhatLimitsTheStream) {
    ReceiveWindow window;
    EXPECT_EQ(after_a_window(window, 60ms, 30ms), kStreamWindow);
    EXPECT_EQ(after_a_window(window, 0ms, 0ms), kStreamWindow);
    EXPECT_EQ(after_a_window(window, 0ms, 50us), kStreamWindow);
    EXPECT_EQ(after_a_window(window, 0ms, 500us), 500'000U);
    EXPECT_EQ(after_a_window(window, 0ms, 500us), 500'000U);
}

// A server that acknowledges each PING at once until it freezes. Times are seconds.
struct Watch {
    void run_until(int end) {
        for (; now < end && frozen_at == 0; ++now) {
            const PingMonitor::Step step = monitor.check(at(now), at(last_read), acked);
            if (step.frozen) frozen_at = now;
            if (!step.ping) continue;
            pings.push_back(now);
            acked = acks;
            if (acks) last_read = now;
        }
    }
    void suspect_until(int end, bool suspect = true) {
        monitor.set_suspect(suspect, at(now));
        run_until(end);
    }
    static Instant at(int seconds) { return kStart + std::chrono::seconds(seconds); }

    PingMonitor monitor;
    std::vector<int> pings;
    int now = 0, last_read = 0, frozen_at = 0;
    bool acks = true, acked = false;
};

TEST(PingMonitor, DoesNotPingAHealthyServer) {
    Watch watch;
    watch.acks = false;
    watch.suspect_until(1000, false);
    EXPECT_TRUE(watch.pings.empty());
    EXPECT_EQ(watch.frozen_at, 0);
}

TEST(PingMonitor, ClosesASuspectConnectionAfter20SilentSeconds) {
    Watch watch;
    watch.acks = false;
    watch.suspect_until(100, false);
    watch.suspect_until(1000);
    EXPECT_EQ(watch.pings, std::vector{100});
    EXPECT_EQ(watch.frozen_at, 120);
}

TEST(PingMonitor, BytesAndRecoveryExtendTheWait) {
    Watch watch;
    watch.acks = false;
    watch.suspect_until(20);
    watch.last_read = 20;
    watch.suspect_until(39);
    watch.suspect_until(100, false);
    watch.suspect_until(1000);
    EXPECT_EQ(watch.pings, std::vector{5});
    EXPECT_EQ(watch.frozen_at, 120);
}

TEST(PingMonitor, BacksOffPingsAlthoughHealthFlaps) {
    Watch watch;
    for (int end = 10; end <= 700; end += 10)
        watch.suspect_until(end, end % 20 == 10);
    EXPECT_EQ(watch.pings, (std::vector{5, 20, 340, 660}));
}

TEST(PingMonitor, AResponseAllowsTheNextPing) {
    Watch watch;
    watch.suspect_until(400);
    watch.monitor.on_response();
    watch.last_read = 400;
    watch.acks = false;
    watch.run_until(1000);
    EXPECT_EQ(watch.pings, (std::vector{5, 315, 405}));
    EXPECT_EQ(watch.frozen_at, 425);
}

}  // namespace
}  // namespace outrider::http2::supervision_test
