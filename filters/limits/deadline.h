// Deadline propagation. A header carries the remaining milliseconds, so no clocks are compared. Each hop
// takes the smaller of that value and its own timeout, and passes on the remainder; the value only shrinks.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/time.h"

namespace outrider::policy {

inline constexpr Duration kDeadlineMax = std::chrono::hours(30 * 24);

// 1*10DIGIT and nothing else, no sign and no spaces; nullopt for all other text. 0 is valid: the time is
// already over. More than kDeadlineMax is kDeadlineMax.
std::optional<Duration> parse_deadline_ms(std::string_view value);

// How long the whole exchange may take: the smaller of the two. route_timeout: 0 = none. nullopt = no limit.
// Unlike the timeout, an incoming 0 is no time at all.
std::optional<Duration> exchange_time(Duration route_timeout, std::optional<Duration> incoming);

// Returns the next hop's time limit, rounded down so that the hop times out no later than we do. It may be 0.
std::uint64_t deadline_header_ms(Duration left);

}  // namespace outrider::policy
