#include "config/overlay.h"

#include <algorithm>
#include <map>
#include <set>
#include <tuple>

#include <arpa/inet.h>

#include "base/bytes.h"
#include "config/environment.h"
#include "config/resources.h"
#include "config/sections.h"
#include "config/shadowed_routes.h"
#include "config/source.h"
#include "config/suggest.h"
#include "config/syntax.h"
#include "config/validate.h"

namespace outrider::config {
namespace {

bool is_routing(std::string_view section) {
    return section == "route" || section == "cluster";
}

const Value* member_named(const Value& table, std::string_view key) {
    const auto it = std::find_if(table.members.begin(), table.members.end(),
                                 [&](const Member& m) { return m.key == key; });
    return it == table.members.end() ? nullptr : &it->value;
}

bool same_value(const Value& a, const Value& b) {
    const auto in_b = [&](const Member& member) {
        const Value* const other = member_named(b, member.key);
        return other != nullptr && same_value(member.value, *other);
    };
    return a.kind == b.kind && a.string == b.string && a.integer == b.integer && a.number == b.number &&
           a.boolean == b.boolean &&
           std::equal(a.elements.begin(), a.elements.end(), b.elements.begin(), b.elements.end(),
                      same_value) &&
           a.members.size() == b.members.size() && std::all_of(a.members.begin(), a.members.end(), in_b);
}

Value parse_version(std::string_view text, Diagnostics& diagnostics) {
    Value document = is_text(text, diagnostics) ? parse_document(text, diagnostics) : Value{};
    if (!diagnostics.has_errors() && member_named(document, "route") == nullptr)
        diagnostics.error({1, 1}, "route",
                          "missing; a version replaces all routes, so it needs at least one [[route]]");
    return document;
}

void collect_variables(const Value& value, std::map<std::string, Position>& out) {
    expand_environment(value.string, [&](const std::string& name) {
        out.try_emplace(name, value.at);
        return std::nullopt;
    });
    for (const Value& element : value.elements)
        collect_variables(element, out);
    for (const Member& member : value.members)
        collect_variables(member.value, out);
}

std::map<std::string, Position> routing_variables(const Value& document) {
    std::map<std::string, Position> out;
    for (const Member& section : document.members) {
        if (is_routing(section.key)) collect_variables(section.value, out);
    }
    return out;
}

void check_variables(const Value& own, const Value& version, Diagnostics& diagnostics) {
    const auto allowed = routing_variables(own);
    for (const auto& [name, at] : routing_variables(version)) {
        if (allowed.contains(name)) continue;
        diagnostics.error(at, "",
                          "a version may not read the environment variable " + printable(name) +
                              ", since no route or cluster in the sidecar's own file reads it");
    }
}

void check_other_sections(const Value& own, const Value& version, std::vector<std::string> known,
                          Diagnostics& diagnostics) {
    known.insert(known.end(), {"route", "cluster"});
    for (const Member& section : version.members) {
        if (is_routing(section.key) || diagnostics.full()) continue;
        const Value* const ours = member_named(own, section.key);
        if (std::find(known.begin(), known.end(), section.key) == known.end()) {
            diagnostics.error(section.at, key_text(section.key),
                              "unknown key" + did_you_mean(section.key, known));
        } else if (ours == nullptr || !same_value(*ours, section.value)) {
            diagnostics.warning(
                section.at, "",
                "[" + section.key + "] differs from the sidecar's own file, which stays in force");
        }
    }
}

// Gives each address and name one spelling. All addresses of this machine become 127.0.0.1.
std::string plain_host(const std::string& written, const NodeSettings& node) {
    if (is_unix_socket(written)) return written;
    std::string host = to_lower(written);
    if (host.ends_with('.')) host.pop_back();
    char text[INET6_ADDRSTRLEN];
    if (in6_addr address{}; inet_pton(AF_INET6, host.c_str(), &address) == 1)
        host = inet_ntop(AF_INET6, &address, text, sizeof text);
    if (host.starts_with("::ffff:")) host.erase(0, 7);
    const bool local = is_loopback(host) || host.ends_with(".localhost") || host == "0.0.0.0" ||
                       host == "::" || iequals(host, node.address) || iequals(host, node.name);
    return local ? "127.0.0.1" : host;
}

// Maps each endpoint to the routes that reach it, in their order.
using RoutesByEndpoint = std::map<std::string, std::set<const RouteSettings*>>;

RoutesByEndpoint routes_by_endpoint(const Settings& settings) {
    std::map<std::string, std::vector<const RouteSettings*>> users;
    for (const RouteSettings& route : settings.routes) {
        for (const WeightedCluster& choice : route.clusters)
            users[choice.name].push_back(&route);
        if (route.mirror) users[route.mirror->cluster].push_back(&route);
    }
    RoutesByEndpoint out;
    for (const ClusterSettings& cluster : settings.clusters) {
        std::vector<HostPort> endpoints = cluster.endpoints;
        if (cluster.discover) endpoints.push_back({cluster.discover->name, cluster.discover->port});
        for (HostPort& endpoint : endpoints) {
            endpoint.host = plain_host(endpoint.host, settings.node);
            out[to_string(endpoint)].insert(users[cluster.name].begin(), users[cluster.name].end());
        }
    }
    return out;
}

// The sidecar's own file may let some requests bypass the guard, such as health checks. A version may let
// only the same requests bypass it.
bool has_precedent(const RouteSettings& route, const Settings& version,
                   const std::set<const RouteSettings*>& own_routes) {
    const auto still_taken = [&](const RouteSettings& guarded) {
        return std::any_of(version.routes.data(), &route, [&](const RouteSettings& earlier) {
            return earlier.listener == route.listener && shadows(earlier.match, guarded.match);
        });
    };
    bool shielded = true;
    for (const RouteSettings* const model : own_routes) {
        if (!route.leader_guard.empty() && model->leader_guard == route.leader_guard) return true;
        if (model->listener != route.listener) continue;
        if (!model->leader_guard.empty()) {
            shielded &= still_taken(*model);
        } else if (shielded && model->rewrite == route.rewrite &&
                   (route.rewrite.prefix ? model->match == route.match
                                         : shadows(model->match, route.match))) {
            return true;
        }
    }
    return false;
}

void check_guards(const Settings& own, const Settings& version, Diagnostics& diagnostics) {
    if (own.leadership.empty()) return;
    RoutesByEndpoint reached = routes_by_endpoint(version);
    for (const auto& [endpoint, own_routes] : routes_by_endpoint(own)) {
        const auto guard = std::find_if(own_routes.begin(), own_routes.end(),
                                        [](const RouteSettings* r) { return !r->leader_guard.empty(); });
        if (guard == own_routes.end()) continue;
        for (const RouteSettings* const route : reached[endpoint]) {
            if (has_precedent(*route, version, own_routes)) continue;
            const std::string key = indexed("route", static_cast<std::size_t>(route - version.routes.data()));
            diagnostics.error(
                diagnostics.position_of(key), key,
                "reaches " + endpoint + " without leader_guard = " + in_quotes((*guard)->leader_guard) +
                    ", which the sidecar's own file puts in front of that endpoint; a follower could write");
        }
    }
}

// Returns whether `route` may match a request whose key `keyed` looks at. In doubt the result is true.
bool competes(const RouteSettings& route, const RouteSettings& keyed) {
    const MatchSettings &a = route.match, &b = keyed.match;
    const auto takes = [](const MatchSettings& match, const std::string& method) {
        return match.methods.empty() || std::count(match.methods.begin(), match.methods.end(), method) != 0;
    };
    const auto covers = [](const MatchSettings& wide, const MatchSettings& narrow) {
        const std::string& path = narrow.path.empty() ? narrow.path_prefix : narrow.path;
        return wide.path.empty() ? prefix_matches(wide.path_prefix, path) : wide.path == path;
    };
    const auto any_host = [](const MatchSettings& match) {
        return match.host.empty() || match.host.front() == '*';
    };
    const std::vector<std::string>& methods = keyed.idempotency->methods;
    return route.listener == keyed.listener && (covers(a, b) || covers(b, a)) &&
           (any_host(a) || any_host(b) || a.host == b.host) &&
           std::any_of(methods.begin(), methods.end(),
                       [&](const std::string& m) { return takes(a, m) && takes(b, m); });
}

// Returns whether each request that has a key on the route `before` has the same key on the route `after`.
bool keeps_keys(const Settings& baseline, const RouteSettings& before, const Settings& version,
                const RouteSettings& after) {
    const auto identity = [](const RouteSettings& route) {
        const IdempotencySettings& keys = *route.idempotency;
        return std::tie(route.listener, keys.scope, keys.store, keys.key, keys.mode, keys.methods);
    };
    if (!after.idempotency || identity(before) != identity(after) || !shadows(after.match, before.match))
        return false;
    // A new route in front of `after` would move some of its keys to another route name.
    return std::all_of(version.routes.data(), &after, [&](const RouteSettings& front) {
        return !competes(front, before) ||
               std::any_of(baseline.routes.data(), &before, [&](const RouteSettings& old) {
                   return old.listener == front.listener && shadows(old.match, front.match);
               });
    });
}

void check_keyed_routes(const Settings& baseline, const Settings& version, Diagnostics& diagnostics) {
    for (const RouteSettings& before : baseline.routes) {
        if (!before.idempotency) continue;
        const auto after =
            std::find_if(version.routes.begin(), version.routes.end(),
                         [&](const RouteSettings& route) { return route.name == before.name; });
        const bool found = after != version.routes.end();
        if (found && keeps_keys(baseline, before, version, *after)) continue;
        const std::string key =
            found
                ? indexed("route", static_cast<std::size_t>(after - version.routes.begin())) + ".idempotency"
                : "route";
        diagnostics.error(diagnostics.position_of(key), key,
                          "route " + in_quotes(before.name) +
                              " has idempotency keys, so a trial may not change its name, scope, store, key, "
                              "mode or methods, "
                              "or take requests from it. A retry could run twice; --now allows the change");
    }
}

}  // namespace

std::vector<Diagnostic> check_version_syntax(const Layer& version) {
    Diagnostics diagnostics(version.name);
    parse_version(version.text, diagnostics);
    return diagnostics.take();
}

LoadResult parse_layers(const Layer& own, const Layer& version, const Settings* baseline,
                        const EnvLookup& env, const std::string& host_name,
                        std::optional<Bytes> memory_limit) {
    LoadResult alone = parse(own.text, own.name, env, host_name, memory_limit);
    if (!alone.settings) return alone;
    Diagnostics diagnostics(version.name);
    const Value lower = parse_document(own.text, diagnostics);
    const Value upper = parse_version(version.text, diagnostics);
    check_variables(lower, upper, diagnostics);
    // Reading on would put the value of a forbidden variable into a diagnostic.
    if (diagnostics.has_errors()) return {std::nullopt, diagnostics.take()};

    ReadContext context{diagnostics, env};
    TableReader root(context, lower, "");
    TableReader routing(context, upper, "");
    Settings settings = read_sections(root, routing, host_name);
    check_other_sections(lower, upper, root.known(), diagnostics);
    fit_stores(settings, memory_limit, diagnostics);
    validate(settings, diagnostics);
    if (!diagnostics.has_errors()) {
        check_guards(*alone.settings, settings, diagnostics);
        if (baseline != nullptr) check_keyed_routes(*baseline, settings, diagnostics);
    }
    LoadResult result;
    if (!diagnostics.has_errors()) result.settings = std::move(settings);
    result.diagnostics = diagnostics.take();
    for (Diagnostic& found : result.diagnostics) {
        const std::string section = found.key.substr(0, found.key.find_first_of(".["));
        if (!is_routing(section) && member_named(lower, section) != nullptr) found.file = own.name;
        // The text may be written for a newer program.
        if (found.reason.starts_with("unknown key")) found.reason += "; this is outrider " OUTRIDER_VERSION;
    }
    return result;
}

}  // namespace outrider::config
