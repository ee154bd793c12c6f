#include "proxy/request/routing.h"

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/tls/caller.h"
#include "base/url_path.h"
#include "filters/policy/path_choice.h"

namespace outrider::proxy {
namespace {

std::string_view without_port(std::string_view authority) {
    if (!authority.empty() && authority.front() == '[') return authority.substr(0, authority.find(']') + 1);
    return authority.substr(0, authority.find(':'));
}

bool host_matches(std::string_view wanted, std::string_view authority) {
    std::string_view host = without_port(authority);
    if (!host.empty() && host.back() == '.') host.remove_suffix(1);  // a fully qualified name
    if (wanted.size() > 1 && wanted[0] == '*' && wanted[1] == '.') {
        const std::string_view suffix = wanted.substr(1);
        return host.size() > suffix.size() && iequals(host.substr(host.size() - suffix.size()), suffix);
    }
    return iequals(host, wanted);
}

bool matches_apart_from_path(const config::MatchSettings& match, const http::RequestHead& request) {
    if (!match.host.empty() && !host_matches(match.host, request.authority())) return false;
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

// Returns the routes that some path would let this request reach.
std::vector<policy::PathRoute> reachable_routes(const ListenerEntry& listener,
                                                const http::RequestHead& head) {
    std::vector<policy::PathRoute> routes;
    for (const RouteEntry& route : listener.routes) {
        if (!route.forwards && matches_apart_from_path(route.settings->match, head))
            routes.push_back(path_route(route));
    }
    return routes;
}

}  // namespace

Result<void> settle_path(const ListenerEntry& listener, http::RequestHead& head, Arena& arena) {
    const std::string_view path = head.path();
    if (listener.paths == PathHandling::kUnchanged) return {};
    if (!listener.matches_escapes && is_plain_path(path)) return {};
    const Result<std::string> chosen = listener.paths == PathHandling::kNormalized
                                           ? normal_path(path)
                                           : policy::choose_path(path, reachable_routes(listener, head));
    if (!chosen) return Error{chosen.error()};
    if (*chosen != path) head.replace_path(arena.join({*chosen, head.path_and_query().substr(path.size())}));
    return {};
}

const RouteEntry* find_route(const ListenerEntry& listener, const http::RequestHead& head) {
    for (const RouteEntry& route : listener.routes) {
        if (route.forwards) break;  // forwarding routes come last
        const config::MatchSettings& match = route.settings->match;
        if (policy::path_matches(match.path, match.path_prefix, head.path()) &&
            matches_apart_from_path(match, head))
            return &route;
    }
    return nullptr;
}

bool allows_caller(const RouteEntry& route, std::string_view caller) {
    return route.settings->callers.empty() || tls::is_listed(route.settings->callers, caller);
}

bool refuses_caller(const ListenerEntry& listener, http::RequestHead head, std::string_view caller) {
    const auto refuses = [&](const RouteEntry& route) { return !allows_caller(route, caller); };
    Arena arena;
    // An application may read an ambiguous path as that of any route.
    if (!settle_path(listener, head, arena))
        return std::any_of(listener.routes.begin(), listener.routes.end(), refuses);
    const RouteEntry* const route = find_route(listener, head);
    return route != nullptr && refuses(*route);
}

}  // namespace outrider::proxy
