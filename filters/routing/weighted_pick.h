// Draws an index in proportion to integer weights, for a route that splits its traffic among clusters.
//
// Invariant: draw() never returns an index whose weight is 0.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <numeric>
#include <vector>

#include "base/random.h"

namespace outrider::filters {

class WeightedPick {
  public:
    explicit WeightedPick(const std::vector<std::uint32_t>& weights) : sums_(weights.begin(), weights.end()) {
        std::partial_sum(sums_.begin(), sums_.end(), sums_.begin());
    }

    // Returns an index into the constructor's `weights`, of which at least one must be above 0.
    std::size_t draw(Random& random) const {
        const auto found = std::upper_bound(sums_.begin(), sums_.end(), random.below(sums_.back()));
        return static_cast<std::size_t>(found - sums_.begin());
    }

  private:
    // sums_[i] is the sum of the weights up to and including index i.
    std::vector<std::uint64_t> sums_;
};

}  // namespace outrider::filters
