#include "base/http/eviction.h"

#include <algorithm>

namespace outrider::http {
namespace {

constexpr std::size_t kSparedBufferMax = 4096;

// A connection that has been idle for less than this may be spared from eviction. A load balancer is likely
// to reuse such a connection soon, and a request that it sends just as we close would fail. Connections that
// have been idle longer are not spared: their clients have probably left, and active downloads would be
// evicted in their place.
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

    // Aim to keep the unevictable bytes plus the spared bytes below this mark. The mark is just under
    // Budget::Level::kNearlyFull, the level at which requests from a proxy in front of Outrider begin to be
    // refused.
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
