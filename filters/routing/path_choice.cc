#include "filters/routing/path_choice.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/url_path.h"
#include "filters/routing/balancer.h"
#include "filters/routing/key_ranges.h"

namespace outrider::filters {
namespace {

// A "reading" is one way in which a server may interpret a path (path_choice.h). Returns the maximum number
// of readings that this path may have. The limit is checked after each round of decoding. It is lower for a
// long path, to bound the work. Real paths have up to 8 readings; only a crafted path has more.
std::size_t readings_max(std::string_view path) {
    constexpr std::size_t kReadingBytesMax = 32 * 1024;
    return std::clamp<std::size_t>(kReadingBytesMax / path.size(), 8, 128);
}

std::string with_escapes_decoded(std::string_view path) {
    std::string out;
    out.reserve(path.size());
    for (std::size_t i = 0; i < path.size(); ++i) {
        const auto byte = path[i] == '%' ? percent_decoded(path.substr(i, 3)) : std::nullopt;
        out += byte ? byte->front() : path[i];
        if (byte) i += 2;
    }
    return out;
}

std::string with_backslashes_as_slashes(std::string path) {
    std::replace(path.begin(), path.end(), '\\', '/');
    return path;
}

std::string without_parameters(std::string path) {
    std::size_t size = 0;
    bool in_parameters = false;
    for (const char c : path) {
        in_parameters = c == ';' || (in_parameters && c != '/');
        if (!in_parameters) path[size++] = c;
    }
    path.resize(size);
    return path;
}

std::string with_slashes_merged(std::string path) {
    const auto both_slashes = [](char a, char b) { return a == '/' && b == '/'; };
    path.erase(std::unique(path.begin(), path.end(), both_slashes), path.end());
    return path;
}

// Adds every reading that results from replacing backslashes, removing parameters or merging slashes, in any
// order. Does not decode escapes. Returns false if there are more than `count_max` readings.
bool add_derived_readings(std::set<std::string>& readings, std::size_t count_max) {
    std::vector<const std::string*> unvisited;
    for (const std::string& reading : readings)
        unvisited.push_back(&reading);
    while (!unvisited.empty()) {
        const std::string& reading = *unvisited.back();
        unvisited.pop_back();
        for (const auto step : {with_backslashes_as_slashes, without_parameters, with_slashes_merged}) {
            const auto [entry, is_new] = readings.insert(step(reading));
            if (is_new) unvisited.push_back(&*entry);
        }
        if (readings.size() > count_max) return false;
    }
    return true;
}

// Returns true if a server could resolve the reading to a different path than it appears to name.
bool leads_elsewhere(std::string_view reading) {
    const auto has = [&](std::string_view part) { return reading.find(part) != std::string_view::npos; };
    return reading.starts_with("//") || has({"\0", 1}) || has("/./") || has("/../") ||
           reading.ends_with("/.") || reading.ends_with("/..");
}

// IIS and JavaScript's unescape() read "%u0061" as 'a'.
bool has_unicode_escape(std::string_view path) {
    for (std::size_t at = path.find('%'); at < path.size(); at = path.find('%', at + 1)) {
        const std::string_view escape = path.substr(at + 1, 5);
        if (escape.size() == 5 && (escape[0] == 'u' || escape[0] == 'U') &&
            escape.find_first_not_of("0123456789abcdefABCDEF", 1) == std::string_view::npos)
            return true;
    }
    return false;
}

bool has_escape(std::string_view text) {
    return text.find('%') != std::string_view::npos;
}

// Returns the shard key in this segment of the reading. Escapes are decoded, as in select_key()
// (filters/selector.h).
std::string key_in(std::string_view reading, std::uint32_t segment) {
    const std::string_view text = path_segment(reading, segment).value_or("");
    return percent_decoded(text).value_or(std::string(text));
}

// Says where a request would go with one reading of its path.
struct Destination {
    const PathRoute* route = nullptr;    // null: no route matches
    std::optional<std::size_t> range{};  // unset without a key
    std::size_t partition = 0;

    // True if the path begins with "//" once the route has stripped its prefix. A leading "//" names a host.
    // For example, stripping "/api" from "/api//evil" leaves "//evil". The same path also has the reading
    // "/api/evil", for which this field is false. The two destinations differ, so the path counts as
    // ambiguous.
    bool names_host = false;

    friend bool operator==(const Destination&, const Destination&) = default;
};

Destination destination_of(std::string_view reading, unsigned decodings, const RouteOfReading& route_of) {
    Destination out{.route = route_of(reading, decodings)};
    if (out.route == nullptr) return out;

    const PathRoute& route = *out.route;
    std::string prefix = decoded_pattern(route.prefix, decodings);
    if (prefix.ends_with('/')) prefix.pop_back();
    out.names_host = route.strips_prefix && reading.substr(prefix_size(prefix, reading)).starts_with("//");

    if (route.range_segment != 0) {
        const std::string key = key_in(reading, route.range_segment);
        if (!key.empty()) out.range = range_of(route.range_starts, key);
    }
    if (route.partition_segment != 0)
        out.partition = key_hash(key_in(reading, route.partition_segment)) % route.partitions;
    return out;
}

bool is_unambiguous(std::string_view path, const RouteOfReading& route_of, bool matches_escapes) {
    const unsigned decodings_max = matches_escapes || has_escape(path) ? kDecodingsMax : 0;
    std::set<std::string> readings{std::string(path)};
    const Destination expected = destination_of(path, /*decodings=*/0, route_of);
    for (unsigned decodings = 0;; ++decodings) {
        if (!add_derived_readings(readings, readings_max(path))) return false;
        for (const std::string& reading : readings) {
            if (leads_elsewhere(reading) || destination_of(reading, decodings, route_of) != expected)
                return false;
        }
        if (decodings == decodings_max) return true;

        std::set<std::string> decoded;
        for (const std::string& reading : readings) {
            if (has_unicode_escape(reading)) return false;
            decoded.insert(with_escapes_decoded(reading));
        }
        readings = std::move(decoded);
    }
}

}  // namespace

// A pattern that is not in normal form is returned unchanged, because a normalized request path cannot match
// it anyway.
std::string decoded_pattern(std::string_view pattern, unsigned decodings) {
    std::string out(pattern);
    if (decodings == 0 || !has_escape(pattern)) return out;
    if (const Result<std::string> normal = normal_path(pattern); !normal || *normal != pattern) return out;

    for (unsigned i = 0; i < decodings; ++i)
        out = with_escapes_decoded(out);
    // Decoding must not turn "%7Bx%7D" into the placeholder {x}.
    return count_ids(out) == count_ids(pattern) ? out : std::string(pattern);
}

bool reading_matches(const PathRoute& route, std::string_view reading, unsigned decodings,
                     PathTolerance ignored) {
    return path_matches(decoded_pattern(route.path, decodings), decoded_pattern(route.prefix, decodings),
                        reading, ignored);
}

Result<std::string> choose_path(std::string_view path, const RouteOfReading& route_of, bool matches_escapes) {
    if (is_unambiguous(path, route_of, matches_escapes)) return std::string(path);
    Result<std::string> normal = normal_path(path);
    if (!normal || (*normal != path && is_unambiguous(*normal, route_of, matches_escapes))) return normal;
    return Error{
        "The path is ambiguous: the service could interpret it as a path of another route or shard."};
}

}  // namespace outrider::filters
