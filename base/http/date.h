// The value of a Date field (RFC 9110 section 6.6.1).
#pragma once

#include <cstdint>
#include <string_view>

namespace outrider::http {

inline constexpr std::size_t kDateBytes = 29;

// Returns an IMF-fixdate (RFC 9110 section 5.6.7). Each thread formats the text once per second, and the text
// is valid until that thread's next call.
std::string_view http_date(std::int64_t unix_seconds);

}  // namespace outrider::http
