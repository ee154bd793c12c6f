// Builds the overview's part on repeats: the totals, the paths with the most, and the lines that stop them.
//
// The lines are a copy of the path's route with a narrower match and with [route.idempotency]. They hide what
// /config hides. They never guess what identifies a person, because a wrong guess could make two people one.
#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include <fmt/format.h>

#include "base/cgi_name.h"
#include "base/units.h"
#include "config/load.h"
#include "config/rules/shadowed_routes.h"
#include "config/rules/validate.h"
#include "config/text/credentials.h"
#include "config/text/diagnostics.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/snapshot/snapshot.h"
#include "proxy/telemetry/folded_path.h"

namespace outrider::proxy {
namespace {

constexpr std::size_t kRepeatedPathsMax = 10;

// A browser abandons the first copy of a double click, whose response then stays unknown. So the sentence
// never claims that a copy has failed.
std::string repeats_sentence(const PathRepeats& p) {
    std::string result = fmt::format("of {} succeeded", with_commas(p.both_succeeded));
    if (p.both_succeeded == p.repeats) result = "succeeded";
    if (p.both_succeeded == 0) result = "reached the application";
    std::string keyed = with_commas(p.repeats_with_key);
    if (p.repeats_with_key == p.repeats) keyed = "all";
    if (p.repeats_with_key == 0) keyed = "none";
    return fmt::format("{} {}: {} of {} requests were repeats, and both copies {}; {} had a key", p.method,
                       p.path, with_commas(p.repeats), with_commas(p.requests), result, keyed);
}

template <typename Named>
std::string unused_name(std::string name, const std::vector<Named>& taken) {
    while (std::ranges::count(taken, name, &Named::name) != 0)
        name += '2';
    return name;
}

std::string_view without_last_slashes(std::string_view path) {
    return path.substr(0, path.find_last_not_of('/') + 1);
}

// A match has no wildcards, so a path with an id gives the prefix before that id. A rewrite replaces the
// matched prefix, so both grow by the same segments.
void narrow_to_path(config::RouteSettings& route, std::string_view path) {
    config::MatchSettings& match = route.match;
    const std::size_t id = path.find(kFoldedId);
    const std::string_view known = path.substr(0, id);
    if (!match.path.empty() || !known.starts_with(match.path_prefix)) return;
    if (route.rewrite.prefix) {
        const std::string_view prefix = without_last_slashes(known);
        if (prefix.size() <= match.path_prefix.size()) return;
        route.rewrite.prefix = std::string(without_last_slashes(*route.rewrite.prefix))
                                   .append(prefix.substr(without_last_slashes(match.path_prefix).size()));
        match.path_prefix = prefix;
    } else {
        match.path_prefix.clear();
        (id == std::string_view::npos ? match.path : match.path_prefix) = known;
    }
}

// Gives the route a store, and returns that store's table if it is new. Only a route to the same service
// lends its store, because any other would have to name its namespace too.
std::string choose_store(config::RouteSettings& route, const config::Settings& settings) {
    if (route.idempotency) return {};
    config::IdempotencySettings& keys = route.idempotency.emplace();
    for (const config::RouteSettings& other : settings.routes) {
        if (!other.idempotency || !config::same_service(route, other) ||
            other.leader_guard != route.leader_guard)
            continue;
        keys.store = other.idempotency->store;
        keys.key_namespace = other.idempotency->key_namespace;
        keys.max_response = other.idempotency->max_response;
        return {};
    }
    keys.store = unused_name(route.name.substr(0, 48).append("-keys"), settings.stores);
    if (settings.node.service.empty()) keys.key_namespace = route.leader_guard;
    return fmt::format("\n[store.{}]  # add this table only once\n{}\n", config::key_text(keys.store),
                       route.leader_guard.empty()
                           ? "kind = \"memory\"  # replicas need Redis or PostgreSQL"
                           : "url = \"${KEYS_URL}\"  # a Redis or PostgreSQL, for all members");
}

// `route` must be narrowed to the path.
bool content_mode_helps(const config::RouteSettings& route, const PathRepeats& p) {
    const auto& keys = route.idempotency;
    if (keys &&
        (keys->content() || !keys->key_has_syntax() || std::ranges::count(keys->methods, "POST") == 0))
        return false;
    return p.repeats > p.repeats_with_key && p.method == "POST" && !p.grpc && !(keys && keys->require) &&
           (!route.match.path.empty() || route.match.path_prefix.size() > 1);
}

// Returns the advice that goes with content mode.
std::string use_content_mode(config::RouteSettings& route) {
    config::IdempotencySettings& keys = *route.idempotency;
    keys.mode = config::KeyMode::kContent;
    // The lines leave this value out, so that the mode's own short window applies.
    keys.window = config::kKeyWindow;
    std::string advice =
        fmt::format(" Do that only if two equal POST requests {} always mean one.",
                    route.match.path.empty() ? fmt::format("below {}", route.match.path_prefix)
                                             : fmt::format("to {}", route.match.path));
    if (!keys.cookies.empty() || std::ranges::any_of(keys.scope, config::is_personal)) return advice;
    keys.cookies = {"SESSION_COOKIE"};
    return advice.append(
        " Replace SESSION_COOKIE with the cookie that identifies one person. Or remove that line, and name "
        "such a field: scope = [\"header:Authorization\"].");
}

struct Remedy {
    std::string advice;
    std::string lines{};  // empty if no setting helps
};

Remedy remedy_for(const config::Settings& settings, const config::RouteSettings& present,
                  const PathRepeats& p) {
    config::RouteSettings route = present;
    route.match.methods = {p.method};
    narrow_to_path(route, p.path);
    const bool by_content = content_mode_helps(route, p);
    if (!by_content && present.idempotency)
        return {
            "Either the first copy failed, or this route's `key`, `cookies` or `scope` miss these requests."};
    if (present.idempotency && present.idempotency->window > config::kKeyWindow)
        return {
            "mode = \"content\" would stop these, but would cut the window of this route's keys to 24 "
            "hours."};
    if (!by_content && p.repeats_with_key == 0)
        return {"Only an Idempotency-Key from the client can stop these."};
    for (const config::RouteSettings* above = settings.routes.data(); above != &present; ++above) {
        if (above->listener == route.listener && above->idempotency &&
            config::shadows(above->match, route.match))
            return {fmt::format("Route {} now gets these requests.", above->name)};
    }
    const std::string store = choose_store(route, settings);
    std::string advice = fmt::format("To stop them, put these lines directly above route {}.", present.name);
    if (by_content) advice += use_content_mode(route);
    const std::string suffix = cgi_name(p.method + route.match.path + route.match.path_prefix);
    route.name = unused_name(fmt::format("{:.20}-{:.40}", present.name, suffix), settings.routes);

    config::RouteSettings defaults;
    defaults.clusters.emplace_back();
    defaults.idempotency.emplace();
    if (route.timeout == Duration(0)) {
        route.timeout = defaults.timeout;
        advice += " Keys need a timeout, so the new route has one.";
    }
    std::string lines = config::to_toml(route, defaults).append(store);
    // In a store of several services, each route must name its namespace, even the empty one.
    const auto is_foreign = [&](const config::RouteSettings& other) {
        return other.idempotency && other.idempotency->store == route.idempotency->store &&
               !config::same_service(route, other);
    };
    if (route.idempotency->key_namespace.empty() && std::ranges::any_of(settings.routes, is_foreign))
        lines.insert(lines.find("\nstore = "), "\nnamespace = \"\"");
    if (lines.find("***") != std::string::npos) advice += " Replace each *** with the present route's value.";
    return {advice, lines};
}

Json repeated_paths_json(const Snapshot& snapshot) {
    const std::vector<config::RouteSettings>& routes = snapshot.settings.routes;
    Json out = Json::array();
    for (const PathRepeats& p : snapshot.repeats->repeated_paths()) {
        const auto route = std::ranges::find(routes, p.route, &config::RouteSettings::name);
        if (route == routes.end() || !route->observe_duplicates) continue;
        const Remedy remedy = remedy_for(snapshot.settings, *route, p);
        out.push_back({{"summary", repeats_sentence(p)},
                       {"route", p.route},
                       {"method", p.method},
                       {"path", p.path},
                       {"requests", p.requests},
                       {"repeats", p.repeats},
                       {"advice", remedy.advice},
                       {"lines", remedy.lines}});
        if (out.size() == kRepeatedPathsMax) break;
    }
    return out;
}

}  // namespace

Json repeats_json(const Snapshot& snapshot) {
    if (!snapshot.repeats) return nullptr;
    std::uint64_t requests = 0;
    std::uint64_t with_key = 0;
    std::uint64_t repeats = 0;
    for (const ListenerEntry& listener : snapshot.listeners) {
        for (const RouteEntry& route : listener.routes) {
            for (const auto& [keyless, keyed] : route.observed) {
                requests += keyless[0]->value() + keyless[1]->value() + keyed[0]->value() + keyed[1]->value();
                with_key += keyed[0]->value() + keyed[1]->value();
                repeats += keyless[1]->value() + keyed[1]->value();
            }
        }
    }
    return {{"note", "This page sees only this replica, since its start. Repeats may be intended."},
            {"requests", requests},
            {"with_key", with_key},
            {"repeats", repeats},
            {"paths", repeated_paths_json(snapshot)}};
}

}  // namespace outrider::proxy
