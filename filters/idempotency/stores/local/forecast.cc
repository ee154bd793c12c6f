#include "filters/idempotency/stores/local/forecast.h"

#include <algorithm>

namespace outrider::idempotency {
namespace {

using RealSeconds = std::chrono::duration<double>;

// These limits prevent undefined behavior when the values are converted to integers.
constexpr double kFullInSecondsMax = 1e9;
constexpr double kNeededBytesMax = 1e18;

}  // namespace

void Demand::add(std::uint64_t bytes, Duration lifetime) {
    const double seconds = RealSeconds(lifetime).count();
    key_seconds += seconds;
    byte_seconds += seconds * static_cast<double>(bytes);
}

void Forecast::observe(Instant now, const Usage& usage) {
    if (!samples_.empty() && now - samples_.back().at < kSampleInterval) return;
    samples_.push_back({.at = now, .usage = usage});
    while (now - samples_.front().at > kHistory)
        samples_.pop_front();
}

std::optional<Shortage> Forecast::shortage(Instant now, const Usage& usage) const {
    if (samples_.empty() || now - samples_.front().at < kSampleInterval) return std::nullopt;

    const Usage& before = samples_.front().usage;
    const double elapsed = RealSeconds(now - samples_.front().at).count();
    const double needed =
        std::clamp((usage.byte_seconds - before.byte_seconds) / elapsed, 0.0, kNeededBytesMax);
    Shortage shortage{.used_bytes = usage.bytes,
                      .limit_bytes = usage.bytes_max,
                      .needed_bytes = static_cast<std::uint64_t>(needed) + usage.reserved};
    if (shortage.needed_bytes <= usage.bytes_max) return std::nullopt;

    // A full store frees space in steps, so its usage stays slightly below the limit. The store therefore
    // counts as full once it reaches 98% of the limit.
    const std::uint64_t taken = usage.bytes + usage.reserved;
    const std::uint64_t margin = usage.bytes_max / 50;
    if (taken >= usage.bytes_max - margin) return shortage;
    if (usage.bytes <= before.bytes) return std::nullopt;

    const double growth = static_cast<double>(usage.bytes - before.bytes) / elapsed;
    const double seconds = std::min(static_cast<double>(usage.bytes_max - taken) / growth, kFullInSecondsMax);
    shortage.full_in = std::chrono::ceil<std::chrono::seconds>(RealSeconds(seconds));
    return shortage;
}

}  // namespace outrider::idempotency
