#include "proxy/snapshot/routing.h"

#include <algorithm>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/function_ref.h"
#include "base/path_pattern.h"
#include "base/tls/caller.h"
#include "base/url_path.h"
#include "config/rules/shadowed_routes.h"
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

bool matches_apart_from_path(const config::MatchSettings& match, const http::RequestHead& request,
                             std::string_view method) {
    if (!match.host.empty() && !host_matches(match.host, host_of(request))) return false;
    if (!match.methods.empty() && !contains(match.methods, method)) return false;
    return std::all_of(match.headers.begin(), match.headers.end(), [&](const config::HeaderMatch& wanted) {
        return std::any_of(request.all().begin(), request.all().end(), [&](const http::FieldRef& f) {
            return iequals(request.name(f), wanted.name) && request.value(f) == wanted.value;
        });
    });
}

// Returns the index of the listener's first route that `matches`, among those that could match the request.
template <typename Matches>
std::uint32_t first_candidate(const ListenerEntry& listener, const http::RequestHead& head,
                              std::string_view path, const Matches& matches) {
    const auto for_each_header = [&](const auto& visit) {
        for (const http::FieldRef& field : head.all())
            visit(head.name(field), head.value(field));
    };
    return listener.index.first(host_of(head), path, for_each_header, matches);
}

// Collects the settings of a route that depend on the path. The cluster's hash_key is left out, even if it is
// taken from the path: every endpoint can serve every hash key, so misreading that key does no harm.
filters::PathRoute path_route(const RouteEntry& route) {
    const config::RouteSettings& s = *route.settings;
    filters::PathRoute out{.path = s.match.path, .prefix = s.match.path_prefix};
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

// Inherited keys are no guard. Otherwise, "/admin/" would get 400 instead of the route for "/admin", merely
// because the catch-all route has keys that the operator did not give to that route.
bool has_keys_for(const config::RouteSettings& route, std::string_view method) {
    return route.enforces_keys() && !route.inherits_idempotency && route.idempotency->covers(method);
}

bool has_guard(const config::RouteSettings& route, std::string_view method) {
    return !route.callers.empty() || !route.leader_guard.empty() || route.rate_limit || denies_all(route) ||
           has_keys_for(route, method);
}

// Returns true if a request keeps all the guards of `from` when it takes the route `to` instead.
bool keeps_guards(const config::RouteSettings& from, const config::RouteSettings& to,
                  std::string_view method) {
    if (!from.callers.empty() && !std::ranges::is_permutation(from.callers, to.callers)) return false;
    if (!from.leader_guard.empty() && from.leader_guard != to.leader_guard) return false;
    if (from.rate_limit && !to.rate_limit) return false;
    if (denies_all(from) && !denies_all(to)) return false;
    return !has_keys_for(from, method) || has_keys_for(to, method);
}

// Returns true if the route redirects to another spelling of its own path. A route that redirects "/Docs" to
// "/docs" must not also match "/docs", or the client would loop.
bool corrects_spelling(const config::RouteSettings& route) {
    if (!route.redirect) return false;
    const std::string& target = route.redirect->prefix ? *route.redirect->prefix : route.redirect->path;
    return path_matches(route.match.path, route.match.path_prefix, target, kAnySpelling);
}

// Chooses the route for one "reading" of a path, that is, one way in which a service may decode the path. A
// route with a guard may take the request even if its pattern differs in letter case or a trailing slash.
// routing.h defines "guard" and "own route".
struct SpellingSearch {
    const ListenerEntry& listener;
    const http::RequestHead& head;
    std::string_view method;
    std::string_view path;
    unsigned decodings;  // times `path` was percent-decoded
    std::uint32_t own;   // own route's index (see routing.h)
    // Says whether the request meets a route's conditions apart from the path.
    FunctionRef<bool(std::uint32_t)> reachable;

    RouteChoice choose() const {
        const std::uint32_t taken = first_guard(kAnySpelling);
        if (taken == own) return {.route = &listener.routes[own]};
        // `taken` is the route that matches if both letter case and the trailing slash are ignored. The
        // service may be stricter: it may ignore only letter case, only the trailing slash, or neither. Each
        // of these three rules may select a different route, and `taken` must have the guards of all three
        // routes.
        for (const std::uint32_t meant :
             {own, first_guard({.letter_case = true}), first_guard({.last_slash = true})}) {
            if (!keeps_guards(settings(meant), settings(taken), method)) return {.loses_guard = true};
        }
        return {.route = &listener.routes[taken], .other_spelling = path};
    }

  private:
    const config::RouteSettings& settings(std::uint32_t route) const {
        return *listener.routes[route].settings;
    }

    // Returns the first route before `own` that has a guard and matches the path apart from the `ignored`
    // differences. Returns `own` if there is none.
    std::uint32_t first_guard(PathTolerance ignored) const {
        const auto takes = [&](std::uint32_t route) {
            return route < own && has_guard(settings(route), method) && reachable(route) &&
                   filters::reading_matches(listener.routes[route].path_route, path, decodings, ignored) &&
                   !own_names_path(route) && !corrects_spelling(settings(route)) && !is_shadowed(route);
        };
        return std::min(own, first_candidate(listener, head, path, takes));
    }

    // Returns true if the `path` setting of the route `own` matches this request, in which case the route
    // `guarded` does not take the request away. The exception is a segment for which `own` has a placeholder
    // and `guarded` has a literal. For example, a request for "/users/ADMIN" goes to a guarded route for
    // "/users/admin", even though its own route is "/users/{id}".
    bool own_names_path(std::uint32_t guarded) const {
        const std::string& pattern = settings(own).match.path;
        return !pattern.empty() && filters::reading_matches({.path = pattern}, path, decodings) &&
               count_ids(with_ids_from(pattern, pattern_of(listener.routes[guarded]))) == count_ids(pattern);
    }

    // Returns true if an earlier route matches every request that `route` matches. Such a route normally gets
    // no requests, so its cluster may be out of service. It must not get requests through another spelling
    // either.
    bool is_shadowed(std::uint32_t route) const {
        const auto hides = [&](std::uint32_t earlier) {
            return earlier < route && config::shadows(settings(earlier).match, settings(route).match);
        };
        return first_candidate(listener, head, path, hides) != config::RouteIndex::kNone;
    }
};

// `matches` says whether a route's pattern matches a path exactly as it is spelled.
template <typename Matches, typename Reachable>
RouteChoice route_of_spelling(const ListenerEntry& listener, const http::RequestHead& head,
                              std::string_view method, std::string_view path, unsigned decodings,
                              const Matches& matches, const Reachable& reachable) {
    // The index offers the candidate routes for all spellings of the path. Find the first exact match, and
    // note whether a route with a guard was skipped on the way. Only in that rare case is a second search
    // needed.
    bool passed_guard = false;
    const std::uint32_t own = first_candidate(listener, head, path, [&](std::uint32_t candidate) {
        const RouteEntry& route = listener.routes[candidate];
        if (matches(route.path_route, path)) return reachable(candidate);
        passed_guard = passed_guard || has_guard(*route.settings, method);
        return false;
    });
    if (own == config::RouteIndex::kNone) return {};
    if (!passed_guard) return {.route = &listener.routes[own]};
    const SpellingSearch search{.listener = listener,
                                .head = head,
                                .method = method,
                                .path = path,
                                .decodings = decodings,
                                .own = own,
                                .reachable = reachable};
    return search.choose();
}

// Removes a front controller, as in "/index.php/refund".
std::string_view without_script(std::string_view path) {
    const std::size_t end = path.find('/', 1);
    const bool has_script =
        end != std::string_view::npos && end > 4 && iequals(path.substr(end - 4, 4), ".php");
    return has_script ? path.substr(end) : path;
}

// Removes a format suffix, as in "/refund.json".
std::string_view without_suffix(std::string_view path) {
    const std::size_t at = without_last_slash(path).find_last_of("/.");
    return at != std::string_view::npos && at > 0 && path[at] == '.' && path[at - 1] != '/'
               ? path.substr(0, at)
               : path;
}

bool fetches_asset(std::string_view method, std::string_view path) {
    constexpr std::string_view kSuffixes[] = {".css",  ".js",    ".mjs", ".map", ".png",  ".jpg",
                                              ".jpeg", ".gif",   ".svg", ".ico", ".webp", ".avif",
                                              ".woff", ".woff2", ".ttf", ".otf", ".eot"};
    return (method == "GET" || method == "HEAD") &&
           contains(kSuffixes, to_lower(path.substr(without_suffix(path).size())));
}

// Returns what the service gets of `path` on this route, without the differences that frameworks ignore.
std::string handler_of(const config::RouteSettings& route, std::string_view path) {
    std::string sent(path);
    if (route.rewrite.prefix) {
        std::string_view rest = path.substr(prefix_size(route.match.path_prefix, path));
        if (rest.starts_with('/')) rest.remove_prefix(1);
        sent = *route.rewrite.prefix;
        if (!sent.ends_with('/')) sent += '/';
        sent += rest;
    }
    return to_lower(without_last_slash(without_suffix(without_script(sent))));
}

// Decides whether a request leaves the route `own` for `meant`, the route of its path without a front
// controller or a suffix. Returns nullopt if the request stays.
std::optional<RouteChoice> guard_of_handler(const config::RouteSettings& own, std::string_view path,
                                            RouteChoice meant, std::string_view method, bool is_asset) {
    const config::RouteSettings& guard = *meant.route->settings;
    if (denies_all(guard)) return meant;

    // With another cluster, the guarded route leads to another handler.
    const auto serves_own = [&](const config::WeightedCluster& cluster) {
        return contains(own.clusters, cluster.name, &config::WeightedCluster::name);
    };
    if (!has_guard(guard, method) || std::ranges::none_of(guard.clusters, serves_own)) return std::nullopt;
    if (is_asset && guard.callers.empty()) return std::nullopt;

    // A rewrite may lead elsewhere too. If it does not, the guarded route could not rewrite this spelling.
    const bool rewrites = guard.rewrite.prefix || own.rewrite.prefix;
    if (rewrites && handler_of(own, path) != handler_of(guard, meant.other_spelling)) return std::nullopt;

    meant.skips_rate_limit = is_asset && !own.rate_limit;
    if (!rewrites && keeps_guards(own, guard, method)) return meant;
    // Idempotency keys restrict no client, so they are no reason to refuse a request.
    const bool restricts = !guard.callers.empty() || !guard.leader_guard.empty() || guard.rate_limit;
    return restricts ? std::optional(RouteChoice{.loses_guard = true}) : std::nullopt;
}

template <typename Matches, typename Reachable>
RouteChoice route_of_path(const ListenerEntry& listener, const http::RequestHead& head,
                          std::string_view method, std::string_view path, unsigned decodings,
                          const Matches& matches, const Reachable& reachable) {
    const RouteChoice own = route_of_spelling(listener, head, method, path, decodings, matches, reachable);
    if (!listener.has_guards || own.route == nullptr || path.find('.') == std::string_view::npos) return own;

    // A `match.path` keeps the front controller or the suffix that it spells out.
    const std::string_view named = without_last_slash(own.route->settings->match.path);
    const bool names_script = !named.empty() && (count_ids(named) == 0 || without_script(named) != named);
    const bool names_suffix = !named.empty() && !is_id_segment(named.substr(named.rfind('/') + 1));
    const std::string_view inner = names_script ? path : without_script(path);
    const auto trimmed = [&](std::string_view whole) { return names_suffix ? whole : without_suffix(whole); };
    for (const std::string_view bare : {inner, trimmed(path), trimmed(inner)}) {
        if (bare.size() == path.size()) continue;
        RouteChoice meant = route_of_spelling(listener, head, method, bare, decodings, matches, reachable);
        if (meant.loses_guard) return meant;
        if (meant.route == nullptr || meant.route >= own.route) continue;
        meant.other_spelling = bare;
        const bool is_asset = bare != inner && fetches_asset(method, path);
        if (const auto taken = guard_of_handler(*own.route->settings, path, meant, method, is_asset))
            return *taken;
    }
    return own;
}

// Finds the routes for the readings of one request's path.
class PathReadings {
  public:
    PathReadings(const ListenerEntry& listener, const http::RequestHead& head, std::string_view method)
        : listener_(listener), head_(head), method_(method), searched_(listener.routes.size()) {}

    RouteChoice route_of(std::string_view reading, unsigned decodings) {
        const auto matches = [&](const filters::PathRoute& route, std::string_view path) {
            return filters::reading_matches(route, path, decodings);
        };
        const auto reachable = [&](std::uint32_t candidate) {
            std::optional<bool>& known = searched_[candidate];
            if (!known.has_value())
                known = matches_apart_from_path(listener_.routes[candidate].settings->match, head_, method_);
            return *known;
        };
        return route_of_path(listener_, head_, method_, reading, decodings, matches, reachable);
    }

  private:
    const ListenerEntry& listener_;
    const http::RequestHead& head_;
    const std::string_view method_;

    // A crafted path can be decoded in hundreds of ways. Whether a route matches the host, method and headers
    // does not depend on the decoding, so cache that result for each route.
    std::vector<std::optional<bool>> searched_;
};

Result<std::string> unambiguous_path(const ListenerEntry& listener, const http::RequestHead& head,
                                     std::string_view method) {
    PathReadings readings(listener, head, method);
    const auto route_of = [&](std::string_view reading, unsigned decodings) {
        const RouteEntry* const route = readings.route_of(reading, decodings).route;
        return route == nullptr ? nullptr : &route->path_route;
    };
    return filters::choose_path(head.path(), route_of, listener.matches_escapes);
}

// Returns the path's normal form. Fails if a service could read that form as a path of a route whose guard
// the request has not met, as "/admin;x" can be read as "/admin". Other ambiguous paths are accepted.
Result<std::string> guarded_normal_path(const ListenerEntry& listener, const http::RequestHead& head,
                                        std::string_view method) {
    Result<std::string> normal = normal_path(head.path());
    if (!normal) return normal;
    PathReadings readings(listener, head, method);
    const RouteEntry* const own = readings.route_of(*normal, /*decodings=*/0).route;
    if (own == nullptr || own->settings->clusters.empty()) return normal;

    const auto is_bypassed = [&](const RouteEntry& other) {
        return !keeps_guards(*other.settings, *own->settings, method);
    };
    const auto is_at_risk = [&](const RouteEntry& other) {
        return is_bypassed(other) && matches_apart_from_path(other.settings->match, head, method);
    };
    if (std::ranges::none_of(listener.routes, is_at_risk)) return normal;

    // choose_path() requires all readings to have one destination, so only two destinations are told apart.
    const filters::PathRoute guarded;
    const auto route_of = [&](std::string_view reading, unsigned decodings) {
        const RouteChoice other = readings.route_of(reading, decodings);
        return other.loses_guard || (other.route != nullptr && is_bypassed(*other.route)) ? &guarded
                                                                                          : nullptr;
    };
    return filters::choose_path(*normal, route_of, listener.matches_escapes);
}

Result<std::string> chosen_path(const ListenerEntry& listener, const http::RequestHead& head,
                                std::string_view method) {
    return listener.paths == PathHandling::kNormalized ? guarded_normal_path(listener, head, method)
                                                       : unambiguous_path(listener, head, method);
}

bool has_one_reading(const ListenerEntry& listener, std::string_view path) {
    return listener.paths == PathHandling::kUnchanged || (!listener.matches_escapes && is_plain_path(path));
}

RouteChoice route_as_written(const ListenerEntry& listener, const http::RequestHead& head,
                             std::string_view method, std::string_view path) {
    const auto matches = [](const filters::PathRoute& route, std::string_view spelling) {
        return path_matches(route.path, route.prefix, spelling);
    };
    const auto reachable = [&](std::uint32_t candidate) {
        return matches_apart_from_path(listener.routes[candidate].settings->match, head, method);
    };
    return route_of_path(listener, head, method, path, /*decodings=*/0, matches, reachable);
}

}  // namespace

bool denies_all(const config::RouteSettings& route) {
    return route.respond && route.respond->status >= 400;
}

void index_routes(ListenerEntry& listener) {
    bool names_methods = false;
    for (std::uint32_t i = 0; i < listener.routes.size(); ++i) {
        RouteEntry& route = listener.routes[i];
        route.path_route = path_route(route);
        const config::MatchSettings& match = route.settings->match;
        const std::string& pattern = pattern_of(route);
        listener.matches_escapes |= pattern.find('%') != std::string::npos;
        for (unsigned decodings = 0; decodings <= filters::kDecodingsMax; ++decodings)
            listener.index.add(i, match.host, filters::decoded_pattern(pattern, decodings), match.headers);
        listener.has_guards |= has_guard(*route.settings, {}) || route.settings->idempotency.has_value();
        names_methods |= !match.methods.empty();
    }
    // Without a catch-all route, a method that no route names is denied too.
    const auto restricts = [](const RouteEntry& route) { return has_guard(*route.settings, {}); };
    const auto matches_all = [](const RouteEntry& route) {
        const config::MatchSettings& match = route.settings->match;
        return match.host.empty() && match.methods.empty() && match.headers.empty() && match.path.empty() &&
               match.path_prefix.size() <= 1;
    };
    listener.guards_methods = names_methods && (std::ranges::any_of(listener.routes, restricts) ||
                                                std::ranges::none_of(listener.routes, matches_all));
}

Result<void> settle_path(const ListenerEntry& listener, http::RequestHead& head, Arena& arena) {
    const std::string_view path = head.path();
    if (has_one_reading(listener, path)) return {};
    const Result<std::string> chosen = chosen_path(listener, head, head.method_text());
    if (!chosen) return chosen.error();
    if (*chosen != path) head.replace_path(arena.join({*chosen, head.path_and_query().substr(path.size())}));
    return {};
}

RouteChoice find_route(const ListenerEntry& listener, const http::RequestHead& head) {
    return route_as_written(listener, head, head.method_text(), head.path());
}

RouteChoice find_route(const ListenerEntry& listener, const http::RequestHead& head,
                       std::string_view method) {
    if (has_one_reading(listener, head.path())) return route_as_written(listener, head, method, head.path());
    // The routes of this method may tell apart readings that those of the request's own method do not.
    const Result<std::string> chosen = chosen_path(listener, head, method);
    if (!chosen) return {.loses_guard = true};
    const RouteChoice choice = route_as_written(listener, head, method, *chosen);
    return {.route = choice.route, .loses_guard = choice.loses_guard};
}

bool is_known_method(const ListenerEntry& listener, std::string_view method) {
    constexpr std::string_view kMethods[] = {"GET", "HEAD", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"};
    const auto names = [&](const RouteEntry& route) {
        return contains(route.settings->match.methods, method);
    };
    return contains(kMethods, method) || std::ranges::any_of(listener.routes, names);
}

bool allows_caller(const RouteEntry& route, std::string_view caller) {
    return route.settings->callers.empty() || tls::is_listed(route.settings->callers, caller);
}

bool refuses_caller(const ListenerEntry& listener, http::RequestHead head, std::string_view caller) {
    const auto refuses = [&](const RouteEntry& route) { return !allows_caller(route, caller); };
    Arena arena;
    if (settle_path(listener, head, arena)) {
        const RouteChoice choice = find_route(listener, head);
        if (choice.route != nullptr) return refuses(*choice.route);
        if (!choice.loses_guard) return false;
    }
    // The path is ambiguous, so the service might take it for the path of any route. Refuse the caller if any
    // route does.
    return std::any_of(listener.routes.begin(), listener.routes.end(), refuses);
}

}  // namespace outrider::proxy
