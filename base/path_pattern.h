// Matches paths against a route's `path` or `path_prefix`. Routing, validation and the safety checks share
// these functions, so they cannot disagree about what a route matches.
//
// A pattern segment of the form `{name}` is a placeholder, as in OpenAPI path templates. The code calls it an
// "id". An id matches any one segment that is not empty. The name is only for the reader, and consists of
// letters, digits, '_' and '-'. All other text matches itself.
//
// A caller may also pass a second pattern as the `path`, to compare two routes. A match then means that the
// first pattern covers every path of the second.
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

// Returns whether `segment`, which has no slashes, is an id such as "{order}".
bool is_id_segment(std::string_view segment);

std::size_t count_ids(std::string_view pattern);

// Removes one trailing slash. The path "/" stays as it is.
inline std::string_view without_last_slash(std::string_view path) {
    return path.size() > 1 && path.back() == '/' ? path.substr(0, path.size() - 1) : path;
}

// Returns whether `path` matches a route whose `path` setting is `exact`, and whose `path_prefix` is
// `prefix`. At least one of the two is empty. If both are empty, every path matches.
//
// A prefix matches whole segments: "/pay" matches "/pay" and "/pay/x", but not "/payments".
bool path_matches(std::string_view exact, std::string_view prefix, std::string_view path,
                  PathTolerance ignored = {});

// Returns how many leading bytes of `path` the prefix matches. `path` must match with kAnySpelling.
std::size_t prefix_size(std::string_view prefix, std::string_view path);

// Fills each id of `pattern` with the corresponding segment of `path`: "/orders/{id}" and "/Orders/7" give
// "/orders/7". An id stays if that segment is missing or empty.
std::string with_ids_from(std::string_view pattern, std::string_view path);

// Returns `path` with the letter case and the trailing slash of the route's pattern. The values of ids, and
// the text after a prefix, are unchanged. `path` must match with kAnySpelling.
std::string spelling_of_route(std::string_view exact, std::string_view prefix, std::string_view path);

}  // namespace outrider
