#include "base/path_pattern.h"

#include <algorithm>
#include <optional>

#include "base/bytes.h"

namespace outrider {
namespace {

std::string_view segment_from(std::string_view path, std::size_t start) {
    path.remove_prefix(start);
    return path.substr(0, path.find('/'));
}

// Returns how many leading bytes of `path` match the whole pattern, or nullopt for a mismatch. The match may
// end inside a segment.
std::optional<std::size_t> matched_size(std::string_view pattern, std::string_view path, bool any_case) {
    std::size_t size = 0;
    for (std::size_t at = 0; at < pattern.size();) {
        if (size == path.size()) return std::nullopt;
        const char wanted = pattern[at];
        const bool at_id =
            wanted == '{' && at > 0 && pattern[at - 1] == '/' && is_id_segment(segment_from(pattern, at));
        if (at_id) {
            if (path[size] == '/') return std::nullopt;
            at += segment_from(pattern, at).size();
            size += segment_from(path, size).size();
        } else if (wanted == path[size] || (any_case && ascii_lower(wanted) == ascii_lower(path[size]))) {
            ++at;
            ++size;
        } else {
            return std::nullopt;
        }
    }
    return size;
}

}  // namespace

bool is_id_segment(std::string_view segment) {
    if (segment.size() < 3 || segment.front() != '{' || segment.back() != '}') return false;
    return std::all_of(segment.begin() + 1, segment.end() - 1,
                       [](char c) { return ascii_letter(c) || ascii_digit(c) || c == '_' || c == '-'; });
}

std::size_t count_ids(std::string_view pattern) {
    if (pattern.find('{') == std::string_view::npos) return 0;
    std::size_t count = 0;
    while (!pattern.empty()) {
        if (is_id_segment(take_until(pattern, '/'))) ++count;
    }
    return count;
}

bool path_matches(std::string_view exact, std::string_view prefix, std::string_view path,
                  PathTolerance ignored) {
    std::string_view pattern = exact.empty() ? prefix : exact;
    if (pattern.empty()) return true;
    // Keep the last slash of "//". Otherwise the prefix would become "/", which matches everything.
    if (ignored.last_slash && !pattern.ends_with("//")) {
        pattern = without_last_slash(pattern);
        path = without_last_slash(path);
    }

    const auto may_end_at = [&](std::size_t size) {
        return size == path.size() || (exact.empty() && (pattern.back() == '/' || path[size] == '/'));
    };
    // Try a plain comparison first, because most patterns have no placeholder such as {id}.
    if (path.starts_with(pattern) && may_end_at(pattern.size())) return true;
    if (!ignored.letter_case && pattern.find('{') == std::string_view::npos) return false;
    const std::optional<std::size_t> size = matched_size(pattern, path, ignored.letter_case);
    return size && may_end_at(*size);
}

std::size_t prefix_size(std::string_view prefix, std::string_view path) {
    // If the path is shorter than the prefix, as with the path "/pay" and the prefix "/pay/", the prefix
    // covers the whole path.
    return matched_size(prefix, path, /*any_case=*/true).value_or(path.size());
}

std::string with_ids_from(std::string_view pattern, std::string_view path) {
    std::string out;
    while (!pattern.empty()) {
        const bool is_last = pattern.find('/') == std::string_view::npos;
        const std::string_view pattern_segment = take_until(pattern, '/');
        const std::string_view path_segment = take_until(path, '/');
        out += is_id_segment(pattern_segment) && !path_segment.empty() ? path_segment : pattern_segment;
        if (!is_last) out += '/';
    }
    return out;
}

std::string spelling_of_route(std::string_view exact, std::string_view prefix, std::string_view path) {
    if (!exact.empty()) return with_ids_from(exact, path);
    return with_ids_from(prefix, path).append(path.substr(prefix_size(prefix, path)));
}

}  // namespace outrider
