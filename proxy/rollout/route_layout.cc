#include "proxy/rollout/route_layout.h"

#include <algorithm>
#include <set>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/address.h"
#include "base/contains.h"
#include "base/path_pattern.h"
#include "base/random.h"
#include "config/rules/shadowed_routes.h"
#include "filters/routing/balancer.h"
#include "proxy/snapshot/leader_cluster.h"
#include "proxy/telemetry/outcomes.h"

namespace outrider::proxy {
namespace {

constexpr unsigned kRedirectsMax = 20;  // as in the Fetch standard

rollout::RouteId id_of(const config::RouteSettings& route, const config::Variables& variables) {
    const config::MatchSettings& match = route.match;
    std::multiset<std::string> conditions(match.methods.begin(), match.methods.end());
    for (const config::HeaderMatch& header : match.headers)
        conditions.insert(header.name + ":" + header.value);
    const std::uint64_t hash = filters::key_hash(variables.conceal(
        fmt::format("{}\n{}\n{}\n{}\n{}", route.listener, match.host, match.path,
                    match.path_prefix == "/" ? "" : match.path_prefix, fmt::join(conditions, "\n"))));
    return std::max<rollout::RouteId>(static_cast<rollout::RouteId>(hash), rollout::kUnrouted + 1);
}

// Follows a request through the redirects of a configuration. A MatchSettings describes the request.
class RedirectWalk {
  public:
    explicit RedirectWalk(const config::Settings& settings) {
        for (const config::RouteSettings& route : settings.routes) {
            const std::string_view pattern =
                route.match.path.empty() ? route.match.path_prefix : route.match.path;
            by_path_.emplace(pattern.substr(0, pattern.find("/{")), &route);
            hosts_.insert(route.match.host);
        }
        for (const config::ListenerSettings& listener : settings.listeners) {
            if (listener.tls != tls::Mode::kOff) secure_.insert(listener.name);
        }
    }

    bool loops(const config::RouteSettings& first) const {
        config::MatchSettings request = first.match;
        if (request.methods.empty() || contains(request.methods, "GET")) request.methods = {"GET"};
        if (request.path.empty()) request.path = below(request.path_prefix, "any");
        request.path_prefix.clear();

        const config::RouteSettings* route = &first;
        for (unsigned hops = 0; hops < kRedirectsMax; ++hops) {
            if (route == nullptr || !route->redirect || leaves(*route)) return false;
            const config::RedirectSettings& to = *route->redirect;
            if (!to.host.empty()) request.host = host_name(to);
            if (to.status == 303) request.methods = {"GET"};
            if (!to.path.empty()) {
                request.path = to.path.substr(0, to.path.find('?'));
            } else if (to.prefix) {
                request.path = below(
                    *to.prefix, request.path.substr(prefix_size(route->match.path_prefix, request.path)));
            }
            route = route_for(first.listener, request);
        }
        return true;
    }

  private:
    static std::string host_name(const config::RedirectSettings& to) {
        const auto parts = split_address(to.host);
        return parts && parts->port ? to.host.substr(0, to.host.rfind(':')) : to.host;
    }

    static std::string below(std::string prefix, const std::string& rest) {
        if (rest.empty()) return prefix;
        if (prefix.ends_with('/')) prefix.pop_back();
        return prefix + (rest.starts_with('/') ? "" : "/") + rest;
    }

    // Returns true if the redirect sends the client away from these routes, so that it cannot be part of a
    // loop. A change of scheme alone does not prove that: behind a load balancer that terminates TLS, a
    // redirect to https comes back to the same plain listener. A change of scheme therefore counts only if
    // the route matches on a header, or if the listeners' TLS settings show that the next request arrives
    // elsewhere.
    bool leaves(const config::RouteSettings& route) const {
        const config::RedirectSettings& to = *route.redirect;
        if (!to.host.empty() && (to.host != host_name(to) || !hosts_.contains(to.host))) return true;
        if (to.scheme.empty()) return false;
        const bool secure = secure_.contains(route.listener);
        return !route.match.headers.empty() || (to.scheme == "https" ? !secure && !secure_.empty() : secure);
    }

    const config::RouteSettings* route_for(const std::string& listener,
                                           const config::MatchSettings& request) const {
        const config::RouteSettings* first = nullptr;
        const std::string_view path = request.path;
        for (std::size_t size = 0; size <= path.size(); ++size) {
            if (size != 0 && size != path.size() && path[size] != '/' && path[size - 1] != '/') continue;
            for (auto [it, end] = by_path_.equal_range(path.substr(0, size)); it != end; ++it) {
                const config::RouteSettings* const route = it->second;
                if (route->listener != listener || !config::shadows(route->match, request)) continue;
                if (first == nullptr || route < first) first = route;
                break;
            }
        }
        return first;
    }

    // Indexes the routes by the part of their path before the first placeholder. Routes with the same key are
    // in file order.
    std::multimap<std::string_view, const config::RouteSettings*> by_path_;
    std::set<std::string_view> hosts_;
    // Names the listeners that have TLS.
    std::set<std::string_view> secure_;
};

// Holds the settings that only a group's leader applies.
struct GuardedSettings {
    std::vector<config::RouteSettings> routes;
    std::map<std::string, config::ClusterSettings> clusters;
    bool operator==(const GuardedSettings&) const = default;
};

GuardedSettings guarded_by(const std::string& group, const config::Settings& settings) {
    GuardedSettings out;
    for (const config::RouteSettings& route : settings.routes) {
        if (route.leader_guard != group) continue;
        out.routes.push_back(route);
        out.routes.back().name.clear();
        for (const config::WeightedCluster& choice : route.clusters)
            out.clusters.try_emplace(choice.name);
    }
    for (const config::ClusterSettings& cluster : settings.clusters) {
        if (out.clusters.contains(cluster.name)) out.clusters[cluster.name] = cluster;
    }
    return out;
}

// Finds the requests that an unguarded route handles in `before`, and that a guarded route handles in
// `after`. Returns the leadership groups of those guarded routes. If the search takes too long, returns all
// groups.
std::set<std::string> inheriting_groups(const config::Settings& before, const config::Settings& after) {
    std::set<std::string> out;
    struct Heirs {
        config::ShadowSearch search;
        std::vector<const config::RouteSettings*> routes;
    };
    std::map<std::string_view, Heirs> by_listener;
    for (const config::RouteSettings& route : after.routes) {
        by_listener[route.listener].search.add(route.match);
        by_listener[route.listener].routes.push_back(&route);
    }

    std::size_t work = 0;
    for (const config::RouteSettings& old : before.routes) {
        if (!old.leader_guard.empty()) continue;
        const Heirs& heirs = by_listener[old.listener];
        const std::optional<std::size_t> heir = heirs.search.first_shadowing(old.match, work);
        if (heir && !heirs.routes[*heir]->leader_guard.empty()) out.insert(heirs.routes[*heir]->leader_guard);
        if (work <= config::kShadowWorkMax) continue;
        for (const config::LeadershipSettings& group : after.leadership)
            out.insert(group.name);
        break;
    }
    return out;
}

}  // namespace

rollout::RouteLayout layout_of(const config::Settings& settings, const config::Variables& variables) {
    rollout::RouteLayout out;
    const RedirectWalk walk(settings);
    for (const config::ListenerSettings& listener : settings.listeners)
        out.routes[listener.name + "/" + std::string(OutcomeTable::kNoRoute)] = {};
    for (const config::RouteSettings& route : settings.routes) {
        const rollout::RouteId id = id_of(route, variables);
        const std::string name = variables.conceal(route.name);
        const std::string key = route.listener + "/" + route.name;
        out.routes[key] = {.id = id,
                           .meant_to_redirect = route.redirect && !walk.loops(route),
                           .name = name,
                           .group = route.leader_guard};
        if (!route.leader_guard.empty())
            out.routes[key + std::string(kLeaderSuffix)] = {
                .id = id, .forwards = true, .name = name, .group = route.leader_guard};
        // The hash must fit into a report, and must not be 0, which means "no layout".
        out.hash = mix64(out.hash + id) % rollout::kNumberMax | 1;
    }
    return out;
}

std::set<rollout::RouteId> changed_routes(const config::Settings& before, const config::Settings& after,
                                          const config::Variables& variables) {
    std::set<std::string> changed_clusters;
    for (const config::ClusterSettings& cluster : after.clusters) {
        if (!contains(before.clusters, cluster)) changed_clusters.insert(cluster.name);
    }
    std::map<rollout::RouteId, config::RouteSettings> old_routes;
    for (const config::RouteSettings& route : before.routes)
        old_routes.try_emplace(id_of(route, variables), route);

    std::set<rollout::RouteId> out;
    for (const config::RouteSettings& route : after.routes) {
        const rollout::RouteId id = id_of(route, variables);
        // A new route is compared with an empty one.
        config::RouteSettings& old = old_routes[id];
        old.name = route.name;
        const bool cluster_differs = std::ranges::any_of(
            route.clusters, [&](const auto& choice) { return changed_clusters.contains(choice.name); });
        if (old != route || cluster_differs) out.insert(id);
    }
    return out;
}

rollout::Lines changed_groups(const config::Settings& before, const config::Settings& after) {
    if (after.leadership.empty()) return {};
    std::set<std::string> groups = inheriting_groups(before, after);
    for (const config::LeadershipSettings& group : after.leadership) {
        if (guarded_by(group.name, before) != guarded_by(group.name, after)) groups.insert(group.name);
    }
    return {groups.begin(), groups.end()};
}

}  // namespace outrider::proxy
