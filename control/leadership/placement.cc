#include "control/leadership/placement.h"

#include <xxhash.h>

namespace outrider::leadership {

std::vector<std::uint32_t> place_partitions(std::uint32_t partitions,
                                            const std::vector<std::string>& members) {
    const auto count = static_cast<std::uint32_t>(members.size());
    std::vector<std::uint32_t> capacity_left(count, (partitions + count - 1) / count);
    std::vector<std::uint32_t> out;
    std::vector<std::uint64_t> rank(count);
    for (std::uint32_t partition = 0; partition < partitions; ++partition) {
        for (std::uint32_t i = 0; i < count; ++i)
            rank[i] = XXH3_64bits_withSeed(members[i].data(), members[i].size(), partition);
        std::uint32_t best = count;  // none yet
        for (std::uint32_t i = 0; i < count; ++i) {
            if (capacity_left[i] != 0 && (best == count || rank[i] > rank[best])) best = i;
        }
        --capacity_left[best];
        out.push_back(best);
    }
    return out;
}

}  // namespace outrider::leadership
