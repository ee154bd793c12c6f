#include "base/http/eviction.h"

#include <algorithm>

namespace outrider::http {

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
