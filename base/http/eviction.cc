#include "base/http/eviction.h"

#include <algorithm>

namespace outrider::http {

std::size_t bytes_to_spare(const std::vector<EvictionCandidate>& candidates, std::size_t used_bytes,
                           std::size_t share_bytes) {
    std::size_t unevictable_bytes = used_bytes;
    for (const EvictionCandidate& candidate : candidates)
        unevictable_bytes -= std::min(unevictable_bytes, candidate.bytes());

    // This mark is just below Budget::Level::kNearlyFull, where a front proxy's requests are refused.
    const std::size_t mark = share_bytes / 16 * 13;
    return std::clamp(mark - std::min(mark, unevictable_bytes), share_bytes / 4, share_bytes / 2);
}

void rank_for_eviction(std::vector<EvictionCandidate>& candidates, std::size_t spared_bytes) {
    constexpr std::size_t kSparedBufferMax = 4096;
    std::ranges::sort(candidates, {}, &EvictionCandidate::cost);

    std::vector<EvictionCandidate> ranked;
    for (const EvictionCandidate& candidate : candidates) {
        if (candidate.buffered_bytes <= kSparedBufferMax && candidate.bytes() <= spared_bytes) {
            spared_bytes -= candidate.bytes();
        } else {
            ranked.push_back(candidate);
        }
    }
    candidates.assign(ranked.rbegin(), ranked.rend());
}

}  // namespace outrider::http
