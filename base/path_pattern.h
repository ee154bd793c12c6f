// Matches paths against a route's `path` or `path_prefix`. Routing, validation and the guardrails share these
// functions, so they cannot disagree about what a route matches.
//
// A segment `{name}` of a pattern is an id, as in OpenAPI's path templates. It matches any one segment that
// is not empty. The name has letters, digits, '_' and '-', and no meaning. All other text matches itself.
//
// A pattern may stand in the place of a path. Only an id then matches its ids, so a match means that each
// path of that pattern matches.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace outrider {

// Says which differences of spelling a match ignores. Express and ASP.NET ignore both.
struct PathTolerance {
    bool letter_case = false;  // ASCII only
    bool last_slash = false;
};
inline constexpr PathTolerance kAnySpelling{.letter_case = true, .last_slash = true};

bool is_id_segment(std::string_view segment);
std::size_t count_ids(std::string_view pattern);

// The path "/" stays as it is.
inline std::string_view without_last_slash(std::string_view path) {
    return path.size() > 1 && path.back() == '/' ? path.substr(0, path.size() - 1) : path;
}

// Returns whether `path` meets a route's `path` and `path_prefix`, of which at most one is not empty. A
// prefix matches whole segments: "/pay" matches "/pay" and "/pay/x", but not "/payments".
bool path_matches(std::string_view exact, std::string_view prefix, std::string_view path,
                  PathTolerance ignored = {});

// Returns how many bytes of `path` the prefix stands for. The prefix must match in some spelling.
std::size_t prefix_size(std::string_view prefix, std::string_view path);

// Replaces each id with the segment that `path` has in its place, unless that segment is missing or empty.
std::string with_ids_from(std::string_view pattern, std::string_view path);

// Returns the spelling of `path` that matches without tolerance. Ids and the text below a prefix stay as they
// are. The route must match in some spelling.
std::string spelling_of_route(std::string_view exact, std::string_view prefix, std::string_view path);

// Returns the spelling of `path` that a redirect to `location` asks for, or `path` if the redirect leads
// elsewhere. A Location may be relative, or have an origin and a proxy's prefix before the whole path.
std::string spelling_of_redirect(std::string_view path, std::string_view location);

}  // namespace outrider
