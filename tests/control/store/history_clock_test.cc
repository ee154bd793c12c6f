#include "control/store/history_clock.h"

#include <gtest/gtest.h>

namespace outrider::store::history_clock_test {
namespace {

using namespace std::chrono_literals;
constexpr Instant kStart{1000s};
constexpr std::uint64_t kMax = 1000;

// Returns the usage of a nearly empty store.
HistoryClock::Usage small(std::int64_t revision, std::int64_t compacted = 0) {
    return {{revision}, {compacted}, 10, 5};
}

TEST(HistoryClock, CompactsWhatIsOlderThanItsTimeAndNothingElse) {
    HistoryClock clock(1h, kMax);
    std::int64_t compacted = 0;
    for (int minute = 0; minute < 300; ++minute) {
        const Instant now = kStart + minute * 1min;
        clock.note(now, {minute + 1});  // one change a minute
        const auto due = clock.due(now, small(minute + 1, compacted));
        if (due) compacted = due->value;
        const std::int64_t kept = minute + 1 - compacted;
        if (minute < 60) {
            EXPECT_EQ(compacted, 0);
        } else {
            EXPECT_GE(kept, 60);
            EXPECT_LE(kept, 66) << "a tenth more at most";
        }
    }
}

TEST(HistoryClock, AnIdleStoreIsCompactedOnce) {
    HistoryClock clock(1h, kMax);
    clock.note(kStart, {7});
    clock.note(kStart + 2h, {7});
    EXPECT_EQ(clock.due(kStart + 2h, small(7)), Revision{7});
    clock.note(kStart + 4h, {7});
    EXPECT_EQ(clock.due(kStart + 4h, small(7, 7)), std::nullopt);
}

TEST(HistoryClock, HistoryAboveItsBoundIsCutToHalfOfIt) {
    HistoryClock clock(1h, kMax);
    clock.note(kStart, {1});
    // The latest values use 200 of 1000 bytes, so the history may use 400.
    EXPECT_EQ(clock.due(kStart, {{101}, {1}, 600, 400}), std::nullopt);
    EXPECT_EQ(clock.due(kStart, {{101}, {1}, 1000, 800}), Revision{101 - 25})
        << "200 of 800, a quarter, stay";
}

TEST(HistoryClock, ASmallStoreKeeps64MiBHoweverLargeItMayBecome) {
    constexpr std::uint64_t kMiB = 1 << 20;
    HistoryClock clock(1h, 2048 * kMiB);
    EXPECT_EQ(clock.due(kStart, {{1001}, {1}, 74 * kMiB, 64 * kMiB}), std::nullopt);
    EXPECT_EQ(clock.due(kStart, {{1001}, {1}, 138 * kMiB, 128 * kMiB}), Revision{751})
        << "32 of 128 MiB, a quarter, stay";
}

TEST(HistoryClock, ALargeStoreKeepsAsMuchHistoryAsItHasNewestValues) {
    constexpr std::uint64_t kMiB = 1 << 20;
    HistoryClock clock(1h, 2048 * kMiB);
    EXPECT_EQ(clock.due(kStart, {{1001}, {1}, 600 * kMiB, 300 * kMiB}), std::nullopt);
    EXPECT_EQ(clock.due(kStart, {{1001}, {1}, 900 * kMiB, 600 * kMiB}), Revision{751})
        << "150 of 600 MiB, a quarter, stay";
}

TEST(HistoryClock, AStoreFullOfNewestValuesKeepsNoHistory) {
    HistoryClock clock(1h, kMax);
    EXPECT_EQ(clock.due(kStart, {{50}, {20}, 1101, 1}), Revision{50});
    EXPECT_EQ(clock.due(kStart + 1min, {{50}, {50}, 1101, 1}), std::nullopt) << "there is nothing to gain";
}

TEST(HistoryClock, AsksAgainForACompactionThatWasLost) {
    HistoryClock clock(1h, kMax);
    const HistoryClock::Usage full{{100}, {0}, 1000, 1000};
    EXPECT_EQ(clock.due(kStart, full), Revision{75});
    EXPECT_EQ(clock.due(kStart + 10ms, full), std::nullopt) << "it is on its way";
    EXPECT_EQ(clock.due(kStart + HistoryClock::kRetryAfter, full), Revision{75});
    // The compaction has been applied, so the next one may follow immediately.
    EXPECT_EQ(clock.due(kStart + 1010ms, {{200}, {75}, 1000, 1000}), Revision{200 - 31});
}

}  // namespace
}  // namespace outrider::store::history_clock_test
