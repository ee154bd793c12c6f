// Says which member leads which partition of a group. Pure: every member computes the same.
//
// A partition belongs to the first member in its rendezvous order that has room (Thaler and Ravishankar, 1998). Room is the even share,
// rounded up. So a member that leaves moves its own partitions, and few of the others' (tests/control/leadership/placement_test.cc).
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace outrider::leadership {

// For each partition the index of its member. `members` are sorted names, at least one.
std::vector<std::uint32_t> place_partitions(std::uint32_t partitions,
                                            const std::vector<std::string>& members);

}  // namespace outrider::leadership
