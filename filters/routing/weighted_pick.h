// Draws an index in proportion to integer weights, for a route that splits its traffic among clusters. Pure.
//
// Invariant: draw() never returns an index whose weight is 0.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <numeric>
#include <vector>

#include "base/random.h"

namespace outrider::policy {

class WeightedPick {
  public:
    explicit WeightedPick(const std::vector<std::uint32_t>& weights) : sums_(weights.begin(), weights.end()) {
        std::partial_sum(sums_.begin(), sums_.end(), sums_.begin());
    }

    // At least one weight must be above 0.
    std::size_t draw(Random& random) const {
        const auto found = std::upper_bound(sums_.begin(), sums_.end(), random.below(sums_.back()));
        return static_cast<std::size_t>(found - sums_.begin());
    }

  private:
    std::vector<std::uint64_t> sums_;  // of the weights so far
};

}  // namespace outrider::policy
