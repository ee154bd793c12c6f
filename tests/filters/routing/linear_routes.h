// Runs choose_path() on a plain list of routes, without an index.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "filters/routing/path_choice.h"

namespace outrider::filters {

inline Result<std::string> choose_path_among(std::string_view path, std::span<const PathRoute> routes) {
    bool matches_escapes = false;
    for (const PathRoute& route : routes)
        matches_escapes |=
            route.path.find('%') != route.path.npos || route.prefix.find('%') != route.prefix.npos;
    const auto route_of = [&](std::string_view reading, unsigned decodings) -> const PathRoute* {
        for (const PathRoute& route : routes) {
            if (reading_matches(route, reading, decodings)) return &route;
        }
        return nullptr;
    };
    return choose_path(path, route_of, matches_escapes);
}

}  // namespace outrider::filters
