#include "base/http/eviction.h"

#include <algorithm>

namespace outrider::http {
namespace {

constexpr std::size_t kSparedBufferMax = 4096;

// A load balancer is about to reuse a connection that has been idle for less than this, and a request fails
// if it crosses the close. Sparing older connections too would cut downloads for clients that have left.
constexpr Duration kSparedIdleMax = std::chrono::seconds(5);

bool may_be_spared(const EvictionCandidate& candidate) {
    if (candidate.is_idle && candidate.waited >= kSparedIdleMax) return false;
    return candidate.buffered_bytes <= kSparedBufferMax;
}

}  // namespace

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
    std::ranges::sort(candidates, {}, &EvictionCandidate::cost);

    std::vector<EvictionCandidate> ranked;
    for (const EvictionCandidate& candidate : candidates) {
        if (may_be_spared(candidate) && candidate.bytes() <= spared_bytes) {
            spared_bytes -= candidate.bytes();
        } else {
            ranked.push_back(candidate);
        }
    }
    candidates.assign(ranked.rbegin(), ranked.rend());
}

}  // namespace outrider::http
