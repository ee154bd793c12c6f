#include "filters/policy/dns_refresh.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/backoff.h"

namespace outrider::policy {

DnsRefresh::Step DnsRefresh::on_resolved(Instant now, std::vector<BalancerEndpoint> endpoints, Duration ttl,
                                         Random& random) {
    if (endpoints.empty()) return on_failure(now, random);
    failures_ = 0;
    std::stable_sort(endpoints.begin(), endpoints.end(),
                     [](const BalancerEndpoint& a, const BalancerEndpoint& b) { return a.id < b.id; });
    endpoints.erase(
        std::unique(endpoints.begin(), endpoints.end(),
                    [](const BalancerEndpoint& a, const BalancerEndpoint& b) { return a.id == b.id; }),
        endpoints.end());
    const bool changed = endpoints != endpoints_;
    if (changed) endpoints_ = std::move(endpoints);
    return {.next = now + std::clamp(ttl, limits_.ttl_min, limits_.ttl_max), .changed = changed};
}

DnsRefresh::Step DnsRefresh::on_failure(Instant now, Random& random) {
    if (failures_ < std::numeric_limits<std::uint32_t>::max()) ++failures_;
    const Duration wait = backoff(failures_, limits_.backoff_min, limits_.backoff_max, random);
    return {.next = now + std::max(wait, limits_.backoff_min), .changed = false};
}

}  // namespace outrider::policy
