// Tests measure the cost of an algorithm in CPU time, because CPU time does not advance while the machine
// stalls.
#pragma once

#include <chrono>
#include <cstddef>
#include <ctime>

#include <gtest/gtest.h>

namespace outrider {

inline std::chrono::duration<double> cpu_time() {
    return std::chrono::duration<double>(static_cast<double>(std::clock()) / CLOCKS_PER_SEC);
}

// Fails the test if an item costs far more among `count` items than among a few. `time_for(n)` must process n
// items, and return the CPU time that this took. `count` must be at least 500.
//
// The test bounds the ratio of the two costs, so it also holds under a sanitizer or an emulator. Cache misses
// alone give ratios of up to about 5. A search through all items for each item gives about 100 or more.
template <typename TimeFor>
void expect_linear_time(std::size_t count, const TimeFor& time_for) {
    constexpr std::size_t kSizeFactor = 500;
    constexpr std::size_t kSmallRuns = 50;
    constexpr double kRatioMax = 20;
    const std::size_t few = count / kSizeFactor;

    std::chrono::duration<double> small_runs{0};
    for (std::size_t run = 0; run < kSmallRuns; ++run)
        small_runs += time_for(few);
    const auto item_among_few = small_runs / (kSmallRuns * few);
    const auto item_among_many = time_for(count) / count;
    EXPECT_LT(item_among_many / item_among_few, kRatioMax) << "with " << count << " and " << few << " items";
}

}  // namespace outrider
