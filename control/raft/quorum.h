// Computes majorities. Any two majorities intersect if their configurations differ by at most one voter
// (thesis 4.1).
#pragma once

#include <array>
#include <cstdint>

#include "control/raft/types.h"

namespace outrider::raft {

// Collects one number per voter and finds the highest that a majority has reached. It does not allocate,
// because it runs for every response.
class Quorum {
  public:
    // `majority` is the number of voters that form a majority; see majority_of().
    explicit Quorum(std::size_t majority) : majority_(majority) {}

    // Adds one voter's value, such as its match index. At most kMembersMax values may be added.
    void add(std::uint64_t value);

    // Returns the highest value that a majority has reached, or 0 if fewer than `majority` values were added.
    std::uint64_t reached() const;

  private:
    std::size_t majority_;
    std::size_t count_ = 0;
    std::array<std::uint64_t, kMembersMax> values_{};  // in descending order
};

constexpr std::size_t majority_of(std::size_t voters) {
    return voters / 2 + 1;
}

}  // namespace outrider::raft
