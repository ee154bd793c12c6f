#include "proxy/snapshot/routing.h"

#include <algorithm>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/tls/caller.h"
#include "base/url_path.h"
#include "filters/routing/path_choice.h"

namespace outrider::proxy {
namespace {

std::string_view without_port(std::string_view authority) {
    if (!authority.empty() && authority.front() == '[') return authority.substr(0, authority.find(']') + 1);
    return authority.substr(0, authority.find(':'));
}

std::string_view host_of(const http::RequestHead& request) {
    std::string_view host = without_port(request.authority());
    if (!host.empty() && host.back() == '.') host.remove_suffix(1);  // a fully qualified name
    return host;
}

bool host_matches(std::string_view wanted, std::string_view host) {
    if (wanted.size() > 1 && wanted[0] == '*' && wanted[1] == '.') {
        const std::string_view suffix = wanted.substr(1);
        return host.size() > suffix.size() && iequals(host.substr(host.size() - suffix.size()), suffix);
    }
    return iequals(host, wanted);
}

bool matches_apart_from_path(const config::MatchSettings& match, const http::RequestHead& request) {
    if (!match.host.empty() && !host_matches(match.host, host_of(request))) return false;
    if (!match.methods.empty() &&
        std::find(match.methods.begin(), match.methods.end(), request.method_text()) == match.methods.end()) {
        return false;
    }
    return std::all_of(match.headers.begin(), match.headers.end(), [&](const config::HeaderMatch& wanted) {
        return std::any_of(request.all().begin(), request.all().end(), [&](const http::FieldRef& f) {
            return iequals(request.name(f), wanted.name) && request.value(f) == wanted.value;
        });
    });
}

// Selectors of other kinds have the segment 0. A hash_key is no shard: every endpoint can serve every key.
policy::PathRoute path_route(const RouteEntry& route) {
    const config::RouteSettings& s = *route.settings;
    policy::PathRoute out{.path = s.match.path, .prefix = s.match.path_prefix};
    out.strips_prefix = s.rewrite.prefix && s.rewrite.prefix->find_first_not_of('/') == std::string::npos;
    if (s.ranges) {
        out.range_segment = s.ranges->key.segment;
        out.range_starts = s.ranges->starts;
    }
    if (route.partition_by != nullptr) {
        out.partition_segment = route.partition_by->segment;
        out.partitions = route.leader_states.size();
    }
    return out;
}

const std::string& pattern_of(const RouteEntry& route) {
    const config::MatchSettings& match = route.settings->match;
    return match.path.empty() ? match.path_prefix : match.path;
}

bool protects_other_form(const RouteEntry& route) {
    return pattern_of(route).size() > 1 && (!route.settings->callers.empty() || route.settings->idempotency);
}

// `own` is the route of `path`. The index has both forms of a path in one node.
template <typename Pattern, typename Reachable>
const RouteEntry* slash_route_among(const ListenerEntry& listener, std::string_view host,
                                    std::string_view path, const RouteEntry& own, const Pattern& pattern,
                                    const Reachable& reachable) {
    if (pattern(own) == path) return nullptr;
    // `own` matches both forms, so only an earlier route gets the other one.
    const std::uint32_t found = listener.index.first(host, path, [&](std::uint32_t candidate) {
        const RouteEntry& route = listener.routes[candidate];
        return &route < &own && policy::differ_in_last_slash(pattern(route), path) && reachable(candidate);
    });
    if (found == policy::RouteIndex::kNone || !protects_other_form(listener.routes[found])) return nullptr;
    return &listener.routes[found];
}

Result<std::string> unambiguous_path(const ListenerEntry& listener, const http::RequestHead& head) {
    // A crafted path has hundreds of readings, so each route searches the request's fields at most once.
    std::vector<std::optional<bool>> searched(listener.routes.size());
    const auto reachable = [&](std::uint32_t candidate) {
        std::optional<bool>& known = searched[candidate];
        if (!known.has_value())
            known = matches_apart_from_path(listener.routes[candidate].settings->match, head);
        return *known;
    };
    const std::string_view host = host_of(head);
    const auto entry_of = [&](std::string_view reading, unsigned decodings) {
        const std::uint32_t found = listener.index.first(host, reading, [&](std::uint32_t candidate) {
            return reachable(candidate) &&
                   policy::reading_matches(listener.routes[candidate].path_route, reading, decodings);
        });
        return found == policy::RouteIndex::kNone ? nullptr : &listener.routes[found];
    };
    const auto route_of = [&](std::string_view reading, unsigned decodings) {
        const RouteEntry* const route = entry_of(reading, decodings);
        return route == nullptr ? nullptr : &route->path_route;
    };
    const auto slash_route_of = [&](std::string_view reading,
                                    unsigned decodings) -> const policy::PathRoute* {
        const RouteEntry* const own = listener.has_slash_routes ? entry_of(reading, decodings) : nullptr;
        if (own == nullptr) return nullptr;
        const auto pattern = [&](const RouteEntry& route) {
            return policy::decoded_pattern(pattern_of(route), decodings);
        };
        const RouteEntry* const slash_route =
            slash_route_among(listener, host, reading, *own, pattern, reachable);
        return slash_route == nullptr ? nullptr : &slash_route->path_route;
    };
    return policy::choose_path(head.path(), route_of, listener.matches_escapes, slash_route_of);
}

}  // namespace

void index_routes(ListenerEntry& listener) {
    for (std::uint32_t i = 0; i < listener.routes.size(); ++i) {
        RouteEntry& route = listener.routes[i];
        route.path_route = path_route(route);
        const config::MatchSettings& match = route.settings->match;
        const std::string& pattern = pattern_of(route);
        listener.has_slash_routes |= protects_other_form(route);
        listener.matches_escapes |= pattern.find('%') != std::string::npos;
        for (unsigned decodings = 0; decodings <= policy::kDecodingsMax; ++decodings)
            listener.index.add(i, match.host, policy::decoded_pattern(pattern, decodings));
    }
}

Result<void> settle_path(const ListenerEntry& listener, http::RequestHead& head, Arena& arena) {
    const std::string_view path = head.path();
    if (listener.paths == PathHandling::kUnchanged) return {};
    if (!listener.matches_escapes && is_plain_path(path)) return {};
    const Result<std::string> chosen =
        listener.paths == PathHandling::kNormalized ? normal_path(path) : unambiguous_path(listener, head);
    if (!chosen) return chosen.error();
    if (*chosen != path) head.replace_path(arena.join({*chosen, head.path_and_query().substr(path.size())}));
    return {};
}

const RouteEntry* find_route(const ListenerEntry& listener, const http::RequestHead& head) {
    const std::string_view path = head.path();
    const std::uint32_t found = listener.index.first(host_of(head), path, [&](std::uint32_t candidate) {
        const config::MatchSettings& match = listener.routes[candidate].settings->match;
        return policy::path_matches(match.path, match.path_prefix, path) &&
               matches_apart_from_path(match, head);
    });
    return found == policy::RouteIndex::kNone ? nullptr : &listener.routes[found];
}

const RouteEntry* find_slash_route(const ListenerEntry& listener, const http::RequestHead& head,
                                   const RouteEntry& route) {
    if (!listener.has_slash_routes) return nullptr;
    return slash_route_among(
        listener, host_of(head), head.path(), route, pattern_of, [&](std::uint32_t candidate) {
            return matches_apart_from_path(listener.routes[candidate].settings->match, head);
        });
}

bool allows_caller(const RouteEntry* route, std::string_view caller) {
    return route == nullptr || route->settings->callers.empty() ||
           tls::is_listed(route->settings->callers, caller);
}

bool refuses_caller(const ListenerEntry& listener, http::RequestHead head, std::string_view caller) {
    const auto refuses = [&](const RouteEntry& route) { return !allows_caller(&route, caller); };
    Arena arena;
    // An application may read an ambiguous path as that of any route.
    if (!settle_path(listener, head, arena))
        return std::any_of(listener.routes.begin(), listener.routes.end(), refuses);
    const RouteEntry* const route = find_route(listener, head);
    return route != nullptr &&
           (refuses(*route) || !allows_caller(find_slash_route(listener, head, *route), caller));
}

}  // namespace outrider::proxy
