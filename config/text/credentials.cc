#include "config/text/credentials.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/cgi_name.h"

namespace outrider::config {
namespace {
// Looks at the pieces of a folded field name.
template <typename Wanted>
bool any_piece(std::string_view name, Wanted wanted) {
    for (std::size_t begin = 0; begin <= name.size();) {
        const std::size_t end = std::min(name.find('-', begin), name.size());
        if (wanted(name.substr(begin, end - begin))) return true;
        begin = end + 1;
    }
    return false;
}
}  // namespace

bool carries_credentials(std::string_view header) {
    const std::string name = cgi_name(header);
    for (const std::string_view part :
         {"authorization", "authenticat", "cookie", "token", "secret", "password", "passwd", "signature",
          "session", "credential", "api-key", "apikey"}) {
        if (name.find(part) != std::string::npos) return true;
    }
    return any_piece(name, [](std::string_view piece) {
        return piece.ends_with("auth") || piece.ends_with("key") || piece == "jwt" || piece == "pwd" ||
               piece == "cert";
    });
}

bool identifies_caller(std::string_view header) {
    if (carries_credentials(header)) return true;
    const std::string name = cgi_name(header);
    constexpr std::string_view kCallers[] = {"user",     "username", "userid",  "email",
                                             "consumer", "identity", "subject", "tenant"};
    return !iequals(header, "User-Agent") && any_piece(name, [&](std::string_view piece) {
        return std::find(std::begin(kCallers), std::end(kCallers), piece) != std::end(kCallers);
    });
}

bool varies_per_request(std::string_view header) {
    const std::string name = to_lower(header);
    for (const std::string_view part : {"signature", "csrf", "xsrf", "nonce"}) {
        if (name.find(part) != std::string::npos) return true;
    }
    return false;
}

bool can_name_person(const Selector& entry) {
    using enum Selector::Kind;
    if (entry.kind != kHeader) return entry.kind == kQuery || entry.kind == kCaller;
    const std::string name = cgi_name(entry.name);
    constexpr std::string_view kShared[] = {
        "cookie",           "host",      "origin",          "referer",
        "user-agent",       "forwarded", "x-forwarded-for", "x-forwarded-host",
        "x-forwarded-proto"};
    return !name.ends_with("-ip") && std::count(std::begin(kShared), std::end(kShared), name) == 0;
}

bool names_group(const Selector& entry) {
    const std::string name = cgi_name(entry.name);
    return name.find("user") == std::string::npos && any_piece(name, [](std::string_view piece) {
               return piece.starts_with("tenant") || piece.starts_with("org") || piece == "team";
           });
}

bool is_personal(const Selector& entry) {
    return can_name_person(entry) && identifies_caller(entry.name) && !names_group(entry);
}

}  // namespace outrider::config
