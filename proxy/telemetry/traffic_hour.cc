#include "proxy/telemetry/traffic_hour.h"

#include <algorithm>

namespace outrider::proxy {

TrafficHour::TrafficHour(Instant now, const OutcomeCounts& counts)
    : points_(kPoints), counts_(counts), first_(number(now) + 1), last_(number(now)) {}

void TrafficHour::sample(Instant now, const OutcomeCounts& counts) {
    const std::int64_t next = number(now);
    if (next <= last_) return;  // the next sample catches up
    // Clear the points of the skipped steps. After a gap of more than an hour, that is all of them.
    for (std::int64_t skipped = std::max(last_ + 1, next - kPoints + 1); skipped < next; ++skipped)
        points_[static_cast<std::size_t>(skipped % kPoints)] = {};
    const OutcomeCounts grown = counts - counts_;
    points_[static_cast<std::size_t>(next % kPoints)] = {
        .requests = static_cast<std::uint32_t>(grown.requests()),
        .failures = static_cast<std::uint32_t>(grown.failures()),
        .p50_us = grown.quantile_us(0.5),
        .p99_us = grown.quantile_us(0.99)};
    counts_ = counts;
    last_ = next;
}

TrafficPoint TrafficHour::point(std::int64_t number) const {
    if (number < first_ || number > last_ || number <= last_ - kPoints) return {};
    return points_[static_cast<std::size_t>(number % kPoints)];
}

}  // namespace outrider::proxy
