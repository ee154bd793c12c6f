// Builds the overview's part on repeats: the totals, the paths with the most, and the lines that stop them.
//
// The lines are a copy of the path's route with a narrower match and with [route.idempotency]. They hide what
// /config hides. They never guess what identifies a person, because a wrong guess could make two people one.
// They cover one whole path, and are withheld where they could swallow a request that was intended.
#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/bytes.h"
#include "base/cgi_name.h"
#include "base/path_pattern.h"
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
    if (p.under_new_key == p.copies())
        return fmt::format("{} {}: {} of {} requests had the same content under a new key", p.method, p.path,
                           with_commas(p.under_new_key), with_commas(p.requests));
    if (p.content_mode || p.stopped != 0)
        return fmt::format("{} {}: {} of {} requests were copies; {} stopped, {} passed", p.method, p.path,
                           with_commas(p.stopped + p.repeats), with_commas(p.requests),
                           with_commas(p.stopped), with_commas(p.repeats));
    std::string result = fmt::format("of {} succeeded", with_commas(p.both_succeeded));
    if (p.both_succeeded == p.repeats) result = "succeeded";
    if (p.both_succeeded == 0) result = "reached the application";
    std::string keyed = with_commas(p.repeats_with_key);
    if (p.repeats_with_key == p.repeats) keyed = "all";
    if (p.repeats_with_key == 0) keyed = "none";
    return fmt::format("{} {}: {} of {} requests were repeats, and both copies {}; {} had a key", p.method,
                       p.path, with_commas(p.repeats), with_commas(p.requests), result, keyed);
}

std::string cookie_names(const PathRepeats& p) {
    return fmt::format("{}{}", fmt::join(p.cookies, ", "),
                       p.cookies.size() == PathRepeats::kNamesMax ? ", and perhaps others" : "");
}

// Content mode covers no other requests.
bool is_plain_post(const PathRepeats& p) {
    return p.method == "POST" && !p.grpc;
}

// Says why copies passed content mode, or would pass it.
std::string repeats_details(const config::RouteSettings& route, const PathRepeats& p) {
    std::vector<std::string> reasons;
    const auto add = [&](PassReason reason, std::string_view text) {
        if (p.passed(reason) != 0)
            reasons.push_back(fmt::format("{} {}", with_commas(p.passed(reason)), text));
    };
    std::vector<std::string> fields;
    for (const auto& [name, count] : p.differing_fields)
        fields.push_back(p.differing_fields.size() == 1 ? name
                                                        : fmt::format("{} ({})", name, with_commas(count)));
    std::string lacks = "had no cookie or credential";
    if (route.idempotency && !route.idempotency->cookies.empty()) {
        lacks = fmt::format("had no cookie {}", fmt::join(route.idempotency->cookies, " or "));
        if (std::ranges::any_of(route.idempotency->scope, config::can_name_person))
            lacks += ", or lacked a value of scope";
    } else if (p.content_mode) {
        lacks = "lacked a value of scope";
    }
    add(PassReason::kNoPerson, lacks);
    add(PassReason::kFieldDiffers, fields.empty() ? "lacked a field of the first request"
                                                  : fmt::format("differed in {}", fmt::join(fields, ", ")));
    add(PassReason::kTooLarge, "had a body above max_request");
    add(PassReason::kStoreFailed, "came while the store failed");
    add(PassReason::kCookieChanged, "followed a response that changed the person's cookie");
    add(PassReason::kFirstFailed, "followed an error response");
    add(PassReason::kOtherWrite, "followed another write of that person");
    if (p.content_mode) add(PassReason::kNone, "followed a write elsewhere, or an attempt that broke off");
    std::vector<std::string> sentences;
    if (!reasons.empty() && is_plain_post(p))
        sentences.push_back(
            fmt::format("{}: {}.", p.content_mode ? "Why copies passed" : "Content mode would let these pass",
                        fmt::join(reasons, "; ")));
    if (p.under_new_key != 0 && p.under_new_key != p.copies())
        sentences.push_back(
            fmt::format("Another {} had the same content under a new key.", with_commas(p.under_new_key)));
    return fmt::format("{}", fmt::join(sentences, " "));
}

template <typename Named>
std::string unused_name(std::string name, const std::vector<Named>& taken) {
    while (std::ranges::count(taken, name, &Named::name) != 0)
        name += '2';
    return name;
}

// Returns the pattern for the requests of `folded` that the route matches, or an empty string. The route's
// own segments stay as they are, because /v10 looks like an id.
std::string whole_path(const config::MatchSettings& match, std::string_view folded) {
    if (std::ssize(folded) > kFoldedBytesMax) return {};
    std::string_view own = match.path.empty() ? match.path_prefix : match.path;
    std::string path;
    take_until(own, '/');
    while (!folded.empty()) {
        const std::string_view segment = folded.substr(1, folded.find('/', 1) - 1);
        const std::string_view own_segment = take_until(own, '/');
        folded.remove_prefix(1 + segment.size());
        path.append("/").append(segment == kFoldedId && !own_segment.empty() ? own_segment : segment);
    }
    return path_matches(match.path, match.path_prefix, path) ? path : std::string();
}

// An id also matches a word, so /orders/{id} would take the requests for /orders/search.
bool covers_other_paths(std::string_view pattern, const PathRepeats& p, const std::vector<PathRepeats>& all) {
    const auto segments = static_cast<std::size_t>(std::count(pattern.begin(), pattern.end() - 1, '/'));
    if (p.id_may_be_word && without_last_slash(pattern).ends_with(kFoldedId)) return true;
    if (segments != 0 && count_ids(pattern) == segments) return true;
    return std::ranges::any_of(all, [&](const PathRepeats& other) {
        return other.route == p.route && other.method == p.method && other.path != p.path &&
               path_matches(pattern, "", other.path);
    });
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

bool content_mode_helps(const config::RouteSettings& route, const PathRepeats& p) {
    const auto& keys = route.idempotency;
    if (keys &&
        (keys->content() || !keys->key_has_syntax() || std::ranges::count(keys->methods, "POST") == 0))
        return false;
    return p.passed(PassReason::kNone) != 0 && is_plain_post(p) && !(keys && keys->require);
}

// Returns the advice that goes with content mode.
std::string use_content_mode(config::RouteSettings& route) {
    config::IdempotencySettings& keys = *route.idempotency;
    keys.mode = config::KeyMode::kContent;
    // The lines leave this value out, so that the mode's own short window applies.
    keys.window = config::kKeyWindow;
    std::string advice =
        fmt::format(" Do that only if two equal POST requests to {} always mean one.", route.match.path);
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

// Returns the advice for a path whose copies no new route would stop. It is empty if nothing is left to do.
std::string advice_without_lines(const config::RouteSettings& route, const PathRepeats& p) {
    if (p.under_new_key > p.repeats)
        return "If these are retries, the client must send the same key again. No setting can stop them.";
    if (p.passed(PassReason::kFieldDiffers) != 0 && is_plain_post(p))
        return "If such a field only counts or times an attempt, content mode can skip it: see "
               "ignore_headers. "
               "Otherwise these are different requests.";
    if (p.content_mode && p.passed(PassReason::kNoPerson) != 0 && !p.cookies.empty())
        return fmt::format("The copies had these cookies: {}.", cookie_names(p));
    if (route.idempotency && p.repeats_with_key != 0)
        return "Either the first copy failed, or this route's `key`, `cookies` or `scope` miss these "
               "requests.";
    const std::uint64_t intended = p.passed(PassReason::kFirstFailed) + p.passed(PassReason::kOtherWrite);
    if (p.repeats == intended || (p.content_mode && is_plain_post(p))) return {};
    return "Only an Idempotency-Key from the client can stop these.";
}

// Turns `route`, a copy of `present` with a narrower match, into the lines.
Remedy lines_for(const config::Settings& settings, const config::RouteSettings& present,
                 config::RouteSettings route, const PathRepeats& p) {
    const std::string store = choose_store(route, settings);
    std::string advice = fmt::format("To stop them, put these lines directly above route {}.", present.name);
    if (content_mode_helps(present, p)) advice += use_content_mode(route);
    const std::string suffix = cgi_name(p.method + route.match.path);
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
    if (const std::size_t at = lines.find("\ncookies = [\"SESSION_COOKIE\"]"); at != std::string::npos) {
        lines.insert(at, p.cookies.empty()
                             ? "\n# The repeats had no cookies."
                             : fmt::format("\n# The repeats had these cookies: {}", cookie_names(p)));
    }
    return {.advice = advice, .lines = lines};
}

Remedy remedy_for(const config::Settings& settings, const config::RouteSettings& present,
                  const PathRepeats& p, const std::vector<PathRepeats>& all) {
    if (p.many_operations && !p.content_mode)
        return {
            "This looks like GraphQL or JSON-RPC, where reads and writes share one path. Only keys from the "
            "client can stop these safely."};
    if (p.is_polled() && !p.content_mode)
        return {"Equal requests are the rule at this path, as in polling. They are probably intended."};
    const bool by_content = content_mode_helps(present, p);
    if (!by_content && (present.idempotency || p.repeats_with_key == 0))
        return {advice_without_lines(present, p)};
    if (present.idempotency && present.idempotency->window > config::kKeyWindow)
        return {
            "mode = \"content\" would stop these, but would cut the window of this route's keys to 24 "
            "hours."};
    if (present.rewrite.prefix && present.match.path.empty())
        return {
            "A route for this path alone cannot have this route's rewrite.prefix. Give this route keys, and "
            "let the client send them."};
    config::RouteSettings route = present;
    route.match.methods = {p.method};
    route.match.path = whole_path(present.match, p.path);
    route.match.path_prefix.clear();
    if (route.match.path.empty() || (by_content && covers_other_paths(route.match.path, p, all)))
        return {
            "A route for this path would also take other requests. Write a route for the exact path by "
            "hand."};
    for (const config::RouteSettings* above = settings.routes.data(); above != &present; ++above) {
        if (above->listener == route.listener && above->idempotency &&
            config::shadows(above->match, route.match))
            return {fmt::format("Route {} now gets these requests.", above->name)};
    }
    return lines_for(settings, present, std::move(route), p);
}

Json repeated_paths_json(const Snapshot& snapshot) {
    const std::vector<config::RouteSettings>& routes = snapshot.settings.routes;
    Json out = Json::array();
    std::size_t protected_paths = 0;
    std::size_t other_paths = 0;
    std::vector<PathRepeats> all = snapshot.repeats->paths();
    // Polls have the most repeats, and must not push the other paths off the list.
    std::stable_partition(all.begin(), all.end(),
                          [](const PathRepeats& p) { return p.content_mode || !p.is_polled(); });
    for (const PathRepeats& p : all) {
        if (p.copies() == 0) continue;
        const auto route = std::ranges::find(routes, p.route, &config::RouteSettings::name);
        if (route == routes.end() || !route->is_observed()) continue;
        if (p.content_mode != (route->idempotency && route->idempotency->content())) continue;
        std::size_t& listed = p.content_mode ? protected_paths : other_paths;
        ++listed;
        if (listed > kRepeatedPathsMax) continue;
        const Remedy remedy = remedy_for(snapshot.settings, *route, p, all);
        out.push_back({{"summary", repeats_sentence(p)},
                       {"route", p.route},
                       {"method", p.method},
                       {"path", p.path},
                       {"requests", p.requests},
                       {"repeats", p.repeats},
                       {"stopped", p.stopped},
                       {"under_new_key", p.under_new_key},
                       {"details", repeats_details(*route, p)},
                       {"advice", remedy.advice},
                       {"lines", remedy.lines}});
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
