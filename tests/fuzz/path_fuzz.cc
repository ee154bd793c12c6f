// Reads the input as a request's path. A reading is one way in which a service might interpret that path, and
// its owner is the route that it matches. All readings of an accepted path must have one owner, and a
// harmless path must stay unchanged.
//
// The oracle shares no code with choose_path(). It works on lists of segments, and has its routes written
// out as conditions.
#include <cctype>
#include <cstddef>
#include <cstdint>
#include <iterator>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/check.h"
#include "base/path_pattern.h"
#include "base/url_path.h"
#include "tests/filters/routing/linear_routes.h"

namespace {

using outrider::require;
using Segments = std::vector<std::string>;
using Readings = std::set<std::pair<int, Segments>>;  // with the number of decodings

const std::string kStarts[] = {"", "m"};
const outrider::filters::PathRoute kRoutes[] = {{.path = "/admin/open"},
                                                {.prefix = "/admin"},
                                                {.prefix = "/a%20b"},
                                                {.path = "/m/{id}/open"},
                                                {.prefix = "/old/", .strips_prefix = true},
                                                {.prefix = "/k", .range_segment = 2, .range_starts = kStarts},
                                                {}};

Segments split(const Segments& parts, char separator) {
    Segments out;
    for (const std::string& part : parts) {
        out.emplace_back();
        for (const char c : part) {
            if (c == separator) {
                out.emplace_back();
            } else {
                out.back().push_back(c);
            }
        }
    }
    return out;
}

// A strict decoder leaves the whole text alone if one escape is malformed.
std::string unescaped(const std::string& text, bool strict) {
    const auto is_hex = [&](std::size_t at) {
        return at < text.size() && std::isxdigit(static_cast<unsigned char>(text[at])) != 0;
    };
    std::string out;
    for (std::size_t at = 0; at < text.size();) {
        const bool escape = text[at] == '%' && is_hex(at + 1) && is_hex(at + 2);
        if (strict && text[at] == '%' && !escape) return text;
        out += escape ? static_cast<char>(std::stoi(text.substr(at + 1, 2), nullptr, 16)) : text[at];
        at += escape ? 3 : 1;
    }
    return out;
}

void explore(int decodings, const Segments& path, Readings& seen) {
    if (!seen.emplace(decodings, path).second) return;
    Segments bare;
    Segments merged;
    Segments decoded;
    for (const std::string& segment : path) {
        bare.push_back(segment.substr(0, segment.find(';')));
        if (!segment.empty() || &segment == &path.back()) merged.push_back(segment);
        decoded.push_back(unescaped(segment, /*strict=*/false));
    }
    explore(decodings, bare, seen);
    explore(decodings, merged, seen);
    explore(decodings, split(path, '\\'), seen);
    if (decodings < 2) explore(decodings + 1, split(decoded, '/'), seen);
}

Readings readings_of(const std::string& path) {
    Readings seen;
    explore(0, split({path.substr(1)}, '/'), seen);
    return seen;
}

std::string owner_of(int decodings, const Segments& path) {
    for (const std::string& segment : path) {
        if (segment == "." || segment == ".." || segment.find('\0') != std::string::npos) return "unsafe";
    }
    if (path.size() > 1 && path[0].empty()) return "unsafe";
    if (path == Segments{"admin", "open"}) return "open";
    if (path[0] == "admin") return "admin";
    if (path[0] == (decodings == 0 ? "a%20b" : "a b")) return "spaced";
    if (path[0] == "old" && path.size() > 1) return path.size() > 2 && path[1].empty() ? "unsafe" : "old";
    if (path.size() == 3 && path[0] == "m" && !path[1].empty() && path[2] == "open") return "id";
    if (path[0] != "k") return "rest";
    if (path.size() == 1 || path[1].empty()) return "no key";
    return unescaped(path[1], /*strict=*/true) < "m" ? "low" : "high";
}

bool has_one_safe_owner(const Readings& readings) {
    std::set<std::string> owners;
    for (const auto& [decodings, path] : readings)
        owners.insert(owner_of(decodings, path));
    return owners.size() == 1 && !owners.contains("unsafe");
}

// The parser rejects many bytes in a request target. This function maps each of them to a fragment of an
// attack instead.
std::string path_from(const std::uint8_t* data, std::size_t size) {
    constexpr std::string_view kPieces[] = {
        "/",   "//",  "admin", "open", "old", "k",     "m",     "a%20b", "..",    ".",   ";",   "\\",   "%2f",
        "%5C", "%3b", "%2e",   "%25",  "%00", "%252F", "%255c", "%253B", "%252e", "%61", "%6D", "%2500"};
    std::string path = "/";
    for (std::size_t i = 0; i < size && i < 24; ++i) {
        if (data[i] > ' ' && data[i] < 0x7F && data[i] != '?' && data[i] != '#') {
            path += static_cast<char>(data[i]);
        } else {
            path += kPieces[data[i] % std::size(kPieces)];
        }
    }
    return path;
}

// Returns true if even a harmless path may be refused, because it has "%u" or too many readings.
bool may_be_refused(const Readings& readings) {
    for (const auto& [decodings, segments] : readings) {
        for (const std::string& segment : segments) {
            if (segment.find("%u") != std::string::npos || segment.find("%U") != std::string::npos)
                return true;
        }
    }
    return readings.size() > 128;
}

// The text after the first ',' serves as a pattern.
void check_spellings(std::string_view text) {
    const std::string_view path = outrider::take_until(text, ',');
    if (!text.starts_with('/') || !outrider::path_matches("", text, path, outrider::kAnySpelling)) return;
    require(outrider::path_matches("", text, outrider::spelling_of_route("", text, path)),
            "a route matches its own spelling");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    const std::string path = path_from(data, size);
    check_spellings(path);
    const auto chosen = outrider::filters::choose_path_among(path, kRoutes);
    const Readings readings = readings_of(path);
    const bool harmless = has_one_safe_owner(readings);
    require(harmless || !outrider::is_plain_path(path), "a plain path needs no check");
    if (harmless && !may_be_refused(readings))
        require(chosen.ok() && *chosen == path, "a harmless path passes as it came");
    const auto normal = outrider::normal_path(path);
    if (!chosen) {
        if (!normal) return 0;
        const Readings of_normal = readings_of(*normal);
        require(!has_one_safe_owner(of_normal) || may_be_refused(of_normal),
                "a path with a harmless normal form is not refused");
        return 0;
    }
    require(*chosen == path || (normal.ok() && *chosen == *normal), "a changed path is the normal form");
    require(has_one_safe_owner(readings_of(*chosen)), "all readings of the chosen path have one owner");
    const auto again = outrider::filters::choose_path_among(*chosen, kRoutes);
    require(again.ok() && *again == *chosen, "the leader's sidecar keeps a follower's choice");
    return 0;
}
