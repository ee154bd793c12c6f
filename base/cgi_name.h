// Field names as an application behind CGI, WSGI or PHP sees them: X-User, X_User and X.User can all become
// HTTP_X_USER. Servers differ in which characters they replace, so all but letters and digits count as '-'.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "base/bytes.h"

namespace outrider {

inline constexpr char cgi_folded(char c) {
    const char lower = ascii_lower(c);
    return (lower >= 'a' && lower <= 'z') || ascii_digit(c) ? lower : '-';
}

inline std::string cgi_name(std::string_view name) {
    std::string out(name);
    std::transform(out.begin(), out.end(), out.begin(), cgi_folded);
    return out;
}

inline bool equal_to_cgi(std::string_view a, std::string_view b) {
    return std::equal(a.begin(), a.end(), b.begin(), b.end(),
                      [](char c, char d) { return cgi_folded(c) == cgi_folded(d); });
}

}  // namespace outrider
