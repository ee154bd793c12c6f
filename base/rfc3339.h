// Writes and parses calendar times in the format of RFC 3339, such as "2026-03-01T12:00:00Z".
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"

namespace outrider {

// Writes the time in UTC, without its fraction of a second.
std::string rfc3339(WallTime time);

// Writes the time in UTC with exactly six decimals, as Kubernetes requires of a MicroTime. A time before 1970
// is written as the start of that year.
std::string rfc3339_micros(WallTime time);

// Ignores a fraction of a second. The offset ("Z" or "+02:00") is required, because the writer may be in
// another time zone. Returns nullopt for any other text, and for a date that does not exist.
std::optional<WallTime> parse_rfc3339(std::string_view text);

}  // namespace outrider
