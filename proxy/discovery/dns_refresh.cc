#include "proxy/discovery/dns_refresh.h"

#include <algorithm>
#include <utility>

namespace outrider::policy {
namespace {

constexpr Duration kLookupPauseMin = std::chrono::seconds(1);
constexpr Duration kLookupPauseMax = std::chrono::seconds(5);
// A short fault in a zone must not end the traffic that open connections would carry without a sidecar.
constexpr Duration kMissingNameGrace = std::chrono::seconds(30);

}  // namespace

bool DnsRefresh::on_resolved(Instant now, std::vector<std::string> endpoints, Duration ttl) {
    if (endpoints.empty()) return on_missing(now);
    last_lookup_ = now;
    pause_ = std::clamp(ttl, kLookupPauseMin, kLookupPauseMax);
    missing_since_.reset();
    doubtful_ = unhealthy_;
    std::sort(endpoints.begin(), endpoints.end());
    endpoints.erase(std::unique(endpoints.begin(), endpoints.end()), endpoints.end());
    const bool changed = endpoints != endpoints_;
    endpoints_ = std::move(endpoints);
    return changed;
}

bool DnsRefresh::on_missing(Instant now) {
    last_lookup_ = now;
    pause_ = kLookupPauseMin;
    if (!missing_since_) missing_since_ = now;
    const bool expired = now - *missing_since_ >= kMissingNameGrace;
    const auto is_lost = [&](const std::string& id) { return expired || doubtful_.contains(id); };
    return std::erase_if(endpoints_, is_lost) != 0;
}

// A fleet whose endpoints work must not send more queries to a server in trouble.
void DnsRefresh::on_failure(Instant now) {
    last_lookup_ = now;
    pause_ = kLookupPauseMax;
}

void DnsRefresh::set_unhealthy(const std::set<std::string>& of_cluster) {
    std::set<std::string> of_name;
    for (const std::string& id : endpoints_) {
        if (!of_cluster.contains(id)) continue;
        if (!unhealthy_.contains(id)) pause_ = kLookupPauseMin;
        of_name.insert(id);
        doubtful_.insert(id);
    }
    unhealthy_ = std::move(of_name);
}

Instant DnsRefresh::next() const {
    const bool none_healthy =
        std::ranges::all_of(endpoints_, [this](const std::string& id) { return unhealthy_.contains(id); });
    return last_lookup_ + (none_healthy ? kLookupPauseMin : pause_);
}

}  // namespace outrider::policy
