// Writes bytes as hexadecimal digits, either plainly or as percent-encoding.
#pragma once

#include <span>
#include <string>
#include <string_view>

namespace outrider {

inline constexpr std::string_view kHexLower = "0123456789abcdef";

// Percent-encoding uses upper case (RFC 3986 section 2.1).
inline constexpr std::string_view kHexUpper = "0123456789ABCDEF";

// These two return two lower-case digits for each byte. Stored digests and signatures have this form.
std::string to_hex(std::span<const unsigned char> bytes);
std::string to_hex(std::string_view bytes);

// Writes each byte as %XX, except for ASCII letters, digits and the characters in `safe`, which must not
// include '%'. The default keeps the unreserved characters (RFC 3986 section 2.3). percent_decoded() in
// base/bytes.h reverses it.
std::string percent_encoded(std::string_view text, std::string_view safe = "-._~");

}  // namespace outrider
