#include "proxy/telemetry/traffic_hour.h"

#include <algorithm>
#include <numeric>

namespace outrider::proxy {

std::uint64_t TrafficCounts::requests() const {
    return std::accumulate(durations.begin(), durations.end(), std::uint64_t{0});
}

TrafficCounts& TrafficCounts::operator+=(const TrafficCounts& other) {
    failures += other.failures;
    retries_refused += other.retries_refused;
    unmarked += other.unmarked;
    for (std::size_t i = 0; i < durations.size(); ++i)
        durations[i] += other.durations[i];
    return *this;
}

TrafficCounts TrafficCounts::operator-(const TrafficCounts& earlier) const {
    TrafficCounts out;
    out.failures = failures - earlier.failures;
    out.retries_refused = retries_refused - earlier.retries_refused;
    out.unmarked = unmarked - earlier.unmarked;
    for (std::size_t i = 0; i < durations.size(); ++i)
        out.durations[i] = durations[i] - earlier.durations[i];
    return out;
}

std::uint32_t TrafficCounts::quantile_us(double share) const {
    const double wanted = share * static_cast<double>(requests());
    double below = 0;
    for (std::size_t i = 0; i < Histogram::kBounds.size(); ++i) {
        const auto here = static_cast<double>(durations[i]);
        if (here > 0 && below + here >= wanted) {
            const double from = i == 0 ? 0 : static_cast<double>(Histogram::kBounds[i - 1].limit);
            const double to = static_cast<double>(Histogram::kBounds[i].limit);
            return static_cast<std::uint32_t>((from + (to - from) * (wanted - below) / here) / 1000);
        }
        below += here;
    }
    return wanted > 0 ? static_cast<std::uint32_t>(Histogram::kBounds.back().limit / 1000) : 0;
}

TrafficHour::TrafficHour(Instant now, const TrafficCounts& counts)
    : points_(kPoints), first_(number(now) + 1), last_(number(now)) {
    counts_.fill(counts);
}

void TrafficHour::sample(Instant now, const TrafficCounts& counts) {
    const std::int64_t next = number(now);
    if (next <= last_) return;  // the next sample catches up
    // A pause of more than an hour leaves nothing of the old points.
    for (std::int64_t skipped = std::max(last_ + 1, next - kPoints + 1); skipped < next; ++skipped)
        points_[static_cast<std::size_t>(skipped % kPoints)] = {};
    const TrafficCounts grown = counts - counts_[newest_];
    points_[static_cast<std::size_t>(next % kPoints)] = {static_cast<std::uint32_t>(grown.requests()),
                                                         static_cast<std::uint32_t>(grown.failures),
                                                         grown.quantile_us(0.5), grown.quantile_us(0.99)};
    newest_ = (newest_ + 1) % counts_.size();
    counts_[newest_] = counts;
    last_ = next;
}

TrafficPoint TrafficHour::point(std::int64_t number) const {
    if (number < first_ || number > last_ || number <= last_ - kPoints) return {};
    return points_[static_cast<std::size_t>(number % kPoints)];
}

TrafficCounts TrafficHour::minute() const {
    return counts_[newest_] - counts_[(newest_ + 1) % counts_.size()];
}

}  // namespace outrider::proxy
