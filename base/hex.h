// Lists the hexadecimal digits, indexed by their value.
#pragma once

#include <string_view>

namespace outrider {

inline constexpr std::string_view kHexLower = "0123456789abcdef";

// Percent-encoding uses upper case (RFC 3986 section 2.1).
inline constexpr std::string_view kHexUpper = "0123456789ABCDEF";

}  // namespace outrider
