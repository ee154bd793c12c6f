#include "proxy/discovery/dns_refresh.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/backoff.h"

namespace outrider::policy {
namespace {

constexpr Duration kTtlMin = std::chrono::seconds(1);
constexpr Duration kTtlMax = std::chrono::minutes(5);
constexpr Duration kBackoffMin = std::chrono::seconds(1);
constexpr Duration kBackoffMax = std::chrono::seconds(30);
constexpr Duration kEarlyMin = std::chrono::milliseconds(250);
constexpr Duration kEarlyMax = std::chrono::seconds(2);

}  // namespace

DnsRefresh::Step DnsRefresh::on_resolved(Instant now, std::vector<std::string> endpoints, Duration ttl,
                                         Random& random) {
    if (endpoints.empty()) return on_failure(now, random);
    failures_ = 0;
    std::sort(endpoints.begin(), endpoints.end());
    endpoints.erase(std::unique(endpoints.begin(), endpoints.end()), endpoints.end());
    const bool changed = endpoints != endpoints_;
    if (changed) endpoints_ = std::move(endpoints);
    return {.next = plan(now, std::clamp(ttl, kTtlMin, kTtlMax), random), .changed = changed};
}

DnsRefresh::Step DnsRefresh::on_failure(Instant now, Random& random) {
    if (failures_ < std::numeric_limits<std::uint32_t>::max()) ++failures_;
    const Duration wait = backoff(failures_, kBackoffMin, kBackoffMax, random);
    return {.next = plan(now, std::max(wait, kBackoffMin), random), .changed = false};
}

Instant DnsRefresh::plan(Instant now, Duration wait, Random& random) {
    // Only a quiet time shortens the pause again. Endpoints that flap, or that change with each result, do
    // not.
    const bool was_quiet = now >= std::min(due_, early_ + 5 * kEarlyMax);
    early_lookups_ = was_quiet ? 0 : early_lookups_ + 1;
    early_ = now + backoff(early_lookups_, kEarlyMin, kEarlyMax, random);
    due_ = now + wait;
    return due_;
}

Instant DnsRefresh::next(const std::set<std::string>& unhealthy) const {
    const auto is_unhealthy = [&](const std::string& id) { return unhealthy.contains(id); };
    const bool moved = !endpoints_.empty() && std::all_of(endpoints_.begin(), endpoints_.end(), is_unhealthy);
    return moved ? std::min(due_, early_) : due_;
}

}  // namespace outrider::policy
