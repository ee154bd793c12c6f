// Tests the pure limits of an HTTP/2 connection with explicit time.
// integration/proxy/http2/test_http2_bounds.py attacks a real connection.
#include <gtest/gtest.h>

#include "base/http2/bounds.h"

namespace outrider::http2 {
namespace {

using namespace std::chrono_literals;
using namespace std::string_view_literals;

constexpr Instant kStart{1h};

FrameMonitor behind_preface() {
    FrameMonitor watch;
    watch.read(std::string(24, 'P'), kStart);
    return watch;
}

// Returns how many empty frames a copy of `watch` accepts before it returns `until`.
int frames_allowed(FrameMonitor watch, Instant now, FloodAction until = FloodAction::kDrain) {
    for (int count = 0;; ++count) {
        watch.read(std::string(9, '\0'), now);
        if (watch.evaluate(0) == until) return count;
    }
}

TEST(FrameMonitor, AllowsAThousandThen33ASecondAndTenForEachUsefulFrame) {
    FrameMonitor watch = behind_preface();
    EXPECT_EQ(frames_allowed(watch, kStart), 1000);
    EXPECT_EQ(frames_allowed(watch, kStart, FloodAction::kEnd), 2000);
    watch.read(std::string(9 * 1000, '\0'), kStart);
    EXPECT_EQ(frames_allowed(watch, kStart + 1s), 33);
    EXPECT_EQ(frames_allowed(watch, kStart + 24h), 1000);
    watch.evaluate(7);
    EXPECT_EQ(frames_allowed(watch, kStart), 70);
    watch.evaluate(1'000'000);
    EXPECT_EQ(frames_allowed(watch, kStart), 100'000);
}

std::string frame_of(char type, char flags, char id, std::string_view payload) {
    return std::string{0, 0, static_cast<char>(payload.size()), type, flags, 0, 0, 0, id}.append(payload);
}

TEST(FrameMonitor, AStepEndsBeforeTheNinthRequestWhereverTheReadsAreCut) {
    // Each request has headers, a body that looks like a further request, and trailers.
    std::string frames;
    for (char id = 1; id < 24; id += 2)
        frames +=
            frame_of(1, 4, id, "x") + frame_of(0, 0, id, frame_of(1, 4, 99, "")) + frame_of(1, 5, id, "x");
    const std::size_t request_bytes = frames.size() / 12;
    EXPECT_EQ(behind_preface().step_size(frames), 8 * request_bytes);

    for (std::size_t cut = 1; cut < request_bytes; ++cut) {
        FrameMonitor monitor = behind_preface();
        monitor.read(frames.substr(0, cut), kStart);
        std::size_t end = cut + monitor.step_size(frames.substr(cut));
        if (end < request_bytes) {  // the step only completed a frame's header
            ASSERT_GT(end, cut);
            monitor.read(frames.substr(cut, end - cut), kStart);
            end += monitor.step_size(frames.substr(end));
        }
        EXPECT_TRUE(end == 8 * request_bytes || end == 9 * request_bytes) << "cut at " << cut;
    }
}

TEST(FrameMonitor, HeaderBlockLastsUntilItsLastByte) {
    FrameMonitor watch = behind_preface();
    watch.read("\0\0\1\1\0\0\0\0\1x"sv, kStart);
    for (const char byte : "\0\0\2\x09\4\0\0\0\1xy"sv) {
        EXPECT_EQ(watch.head_began(), kStart);
        watch.read({&byte, 1}, kStart + 1s);
    }
    EXPECT_FALSE(watch.head_began());
}

TEST(EarlyResets, ForgetsAllButTheLastThousandStreams) {
    EarlyResets resets;
    for (int i = 0; i < 3000; ++i) {
        const std::uint32_t number = resets.opened();
        ASSERT_TRUE(i % 1000 >= 499 || resets.record(number) == FloodAction::kNone) << i;
    }
    EXPECT_EQ(resets.record(1999), FloodAction::kNone);
    EXPECT_EQ(resets.record(2999), FloodAction::kDrain);
}

TEST(EarlyResets, OnlyStreamsOpenedAfterTheDrainEndTheConnection) {
    EarlyResets resets;
    for (int i = 0; i < 5000; ++i)
        resets.opened();
    for (std::uint32_t number = 5000; number-- != 0;)
        ASSERT_NE(resets.record(number), FloodAction::kEnd);
    for (int i = 0; i < 999; ++i)
        ASSERT_EQ(resets.record(resets.opened()), FloodAction::kDrain);
    EXPECT_EQ(resets.record(resets.opened()), FloodAction::kEnd);
}

TEST(RateMonitor, MeasuresTheRateAfterAGracePeriodThatAPauseRenews) {
    const RateMonitor::Rule rule{30s, 5s, 100};
    RateMonitor monitor;
    EXPECT_EQ(monitor.check(kStart, 0, rule), kStart + 5s);
    EXPECT_EQ(monitor.check(kStart + 5s, 500, rule), kStart + 8s);
    EXPECT_FALSE(monitor.check(kStart + 8s, 799, rule));
    monitor.suspend();
    EXPECT_EQ(monitor.check(kStart + 60s, 799, rule), kStart + 65s);
}

TEST(RateMonitor, SilenceCountsFromTheLastProgress) {
    const RateMonitor::Rule rule{2s, 5s, 0};
    RateMonitor monitor;
    monitor.check(kStart, 0, rule);
    EXPECT_EQ(monitor.check(kStart + 1s, 1, rule), kStart + 3s);
    EXPECT_FALSE(monitor.check(kStart + 3s, 1, rule));
}

}  // namespace
}  // namespace outrider::http2
