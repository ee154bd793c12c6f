#include "filters/limits/deadline.h"

#include <algorithm>

#include "base/bytes.h"

namespace outrider::filters {

std::optional<Duration> parse_deadline_ms(std::string_view value) {
    constexpr std::size_t kDigitsMax = 10;
    const std::optional<std::uint64_t> millis = parse_decimal(value);
    if (!millis || value.size() > kDigitsMax) return std::nullopt;
    return std::min<Duration>(kDeadlineMax, std::chrono::milliseconds(*millis));
}

std::optional<Duration> exchange_time(Duration route_timeout, std::optional<Duration> incoming) {
    if (route_timeout <= Duration::zero()) return incoming;
    return incoming ? std::min(route_timeout, *incoming) : route_timeout;
}

std::uint64_t deadline_header_ms(Duration left) {
    return static_cast<std::uint64_t>(std::max<std::int64_t>(0, millis_of(left)));
}

}  // namespace outrider::filters
