#include "filters/routing/weighted_pick.h"

#include <limits>
#include <vector>

#include <gtest/gtest.h>

#include "base/random.h"

namespace outrider::filters::weighted_pick_test {
namespace {

std::vector<int> count_draws(const std::vector<std::uint32_t>& weights) {
    const WeightedPick pick(weights);
    Random random(1);
    std::vector<int> counts(weights.size());
    for (int i = 0; i < 100000; ++i)
        ++counts.at(pick.draw(random));
    return counts;
}

TEST(WeightedPick, FollowsWeights) {
    const std::vector<int> counts = count_draws({90, 9, 1});
    EXPECT_NEAR(counts[0], 90000, 500);
    EXPECT_NEAR(counts[1], 9000, 400);
    EXPECT_NEAR(counts[2], 1000, 150);
}

TEST(WeightedPick, NeverDrawsAWeightOfZero) {
    const std::vector<int> counts = count_draws({0, 1, 0, 1, 0});
    EXPECT_EQ(counts[1] + counts[3], 100000);
}

TEST(WeightedPick, LargestWeightsDoNotOverflow) {
    const std::uint32_t most = std::numeric_limits<std::uint32_t>::max();
    for (const int count : count_draws({most, most, most, most}))
        EXPECT_NEAR(count, 25000, 700);
}

}  // namespace
}  // namespace outrider::filters::weighted_pick_test
