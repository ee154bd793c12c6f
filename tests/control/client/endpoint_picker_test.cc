#include "control/client/endpoint_picker.h"

#include <gtest/gtest.h>

namespace outrider::client::endpoint_picker_test {
namespace {

using namespace std::chrono_literals;
const Instant t0 = Instant() + 1h;
constexpr BackoffOptions kBackoff{.first = 100ms, .max = 1s};

TEST(EndpointPicker, SticksToAWorkingEndpoint) {
    EndpointPicker picker(3, kBackoff, 1);
    const std::size_t first = picker.pick(t0).index;
    for (int i = 0; i < 10; ++i) {
        picker.succeeded(first);
        EXPECT_EQ(picker.pick(t0 + i * 1s).index, first);
    }
}

TEST(EndpointPicker, ClientsSpreadOverTheMembers) {
    std::vector<int> counts(3);
    for (std::uint64_t seed = 0; seed < 300; ++seed)
        ++counts[EndpointPicker(3, kBackoff, seed).pick(t0).index];
    for (const int count : counts)
        EXPECT_GT(count, 60);
}

TEST(EndpointPicker, FailsOverAndDoesNotFailBack) {
    EndpointPicker picker(3, kBackoff, 1);
    const std::size_t first = picker.pick(t0).index;
    picker.failed(first, t0);
    const std::size_t second = picker.pick(t0).index;
    EXPECT_NE(second, first);
    EXPECT_EQ(picker.pick(t0 + 10s).index, second);  // the first's backoff has ended
}

TEST(EndpointPicker, FailsOverEvenIfTheNextCallComesAfterTheBackoff) {
    EndpointPicker picker(3, kBackoff, 1);
    const std::size_t first = picker.pick(t0).index;
    picker.failed(first, t0);
    EXPECT_NE(picker.pick(t0 + 10s).index, first);
}

TEST(EndpointPicker, NeverPicksAnUnusableEndpoint) {
    for (std::uint64_t seed = 0; seed < 10; ++seed) {
        EndpointPicker picker(3, kBackoff, seed);
        picker.set_usable(0b101);
        const std::size_t first = picker.pick(t0).index;
        picker.failed(first, t0);
        EXPECT_EQ(picker.pick(t0 + 10s).index, 2 - first);
        picker.failed(2 - first, t0);
        EXPECT_NE(picker.pick(t0, /*tried=*/0b101).index, 1U);
    }
}

TEST(EndpointPicker, DoesNotReturnToAnEndpointThatFailedWhileItWasUnusable) {
    EndpointPicker picker(3, kBackoff, 1);
    const std::size_t first = picker.pick(t0).index;
    picker.set_usable(EndpointSet(0b111).reset(first));
    picker.failed(first, t0);
    picker.set_usable(0b111);
    EXPECT_NE(picker.pick(t0 + 10s).index, first);
}

TEST(EndpointPicker, OneFailoverKeepsTheCurrentEndpoint) {
    EndpointPicker picker(3, kBackoff, 1);
    const std::size_t first = picker.pick(t0).index;
    EndpointSet tried;
    tried.set(first);
    EXPECT_NE(picker.pick(t0, tried).index, first);
    EXPECT_EQ(picker.pick(t0).index, first);
}

TEST(EndpointPicker, PicksTheEarliestBackoffEndWhenAllBackOff) {
    EndpointPicker picker(2, kBackoff, 1);
    picker.failed(0, t0);
    picker.failed(1, t0 + 5s);
    const auto pick = picker.pick(t0 + 5s);
    EXPECT_EQ(pick.index, 0u);
    picker.failed(0, t0 + 5s);
    const auto later = picker.pick(t0 + 5s);
    EXPECT_GT(later.not_before, t0 + 5s);
    EXPECT_LE(later.not_before, t0 + 5s + 200ms);
    EXPECT_EQ(picker.pick(later.not_before).not_before, later.not_before);
}

TEST(EndpointPicker, FailuresDuringABackoffCountOnce) {
    EndpointPicker picker(1, kBackoff, 1);
    for (int i = 0; i < 100; ++i)
        picker.failed(0, t0);
    EXPECT_LE(picker.pick(t0).not_before, t0 + kBackoff.first);
}

TEST(EndpointPicker, BackoffGrowsToItsCapAndResetsOnSuccess) {
    EndpointPicker picker(1, kBackoff, 1);
    Instant now = t0;
    Duration last{};
    for (int i = 0; i < 12; ++i) {
        picker.failed(0, now);
        const Instant until = picker.pick(now).not_before;
        last = until - now;
        EXPECT_GE(last, kBackoff.first / 2);
        EXPECT_LE(last, kBackoff.max);
        now = until;
    }
    EXPECT_GE(last, kBackoff.max / 2);
    picker.succeeded(0);
    EXPECT_LE(picker.pick(now).not_before, now);
    picker.failed(0, now);
    EXPECT_LE(picker.pick(now).not_before, now + kBackoff.first);
}

// pick() avoids endpoints that were already tried or are in backoff, whenever it has an alternative.
TEST(EndpointPicker, HoldsItsInvariantsInAnyOrderOfEvents) {
    Random random(7);
    for (int round = 0; round < 200; ++round) {
        const std::size_t count = 1 + random.below(5);
        EndpointPicker picker(count, kBackoff, random.next());
        Instant now = t0;
        for (int step = 0; step < 100; ++step) {
            now += Duration(static_cast<std::int64_t>(random.below(200'000'000)));
            const std::size_t index = random.below(count);
            random.below(2) == 0 ? picker.failed(index, now) : picker.succeeded(index);
            EndpointSet tried(random.below(1u << count));
            const auto pick = picker.pick(now, tried);
            ASSERT_LT(pick.index, count);
            std::size_t untried = 0;
            bool one_ready = false;
            for (std::size_t i = 0; i < count; ++i)
                untried += tried[i] ? 0 : 1;
            for (std::size_t i = 0; i < count; ++i)
                one_ready |= (untried == 0 || !tried[i]) && !picker.in_backoff(i, now);
            if (untried != 0) {
                ASSERT_FALSE(tried[pick.index]);
            }
            ASSERT_EQ(picker.in_backoff(pick.index, now), !one_ready);
            ASSERT_EQ(pick.not_before > now, !one_ready);
        }
    }
}

}  // namespace
}  // namespace outrider::client::endpoint_picker_test
