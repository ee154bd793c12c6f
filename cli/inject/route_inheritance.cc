#include "cli/inject/route_inheritance.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/path_pattern.h"
#include "cli/inject/workload.h"
#include "config/text/syntax.h"

namespace outrider::cli {
namespace {
namespace route_inheritance {

using config::Member;
using config::Value;
using Words = std::vector<std::string>;

constexpr const char* kKeys = "idempotency";
constexpr const char* kGuard = "leader_guard";
constexpr const char* kDeduplicates = "upstream_deduplicates";

bool has(const Value& table, std::string_view key) {
    return config::member_named(table, key) != nullptr;
}

// Returns an empty table for a missing key.
const Value& get(const Value& table, std::string_view key) {
    static const Value missing{};
    return has(table, key) ? *config::member_named(table, key) : missing;
}

// Adds the key unless the table has it, and returns the key's value.
Value& set_default(Value& table, const std::string& key, const Value& value) {
    if (!has(table, key)) table.members.push_back({.key = key, .at = {}, .value = value});
    return std::ranges::find(table.members, key, &Member::key)->value;
}

void set_string(Value& table, const std::string& key, const std::string& text) {
    Value value;
    value.kind = Value::Kind::kString;
    value.string = text;
    set_default(table, key, {}) = value;
}

bool is_false(const Value& value) {
    return value.kind == Value::Kind::kBoolean && !value.boolean;
}

// Returns whether the key was `false`.
bool erase_if_false(Value& table, std::string_view key) {
    const auto opts_out = [key](const Member& one) { return one.key == key && is_false(one.value); };
    return std::erase_if(table.members, opts_out) != 0;
}

bool uses_keys(const Value& route) {
    return has(route, kKeys) && !is_false(get(route, kKeys));
}

Words words_of(const Value& array) {
    Words words;
    for (const Value& element : array.elements)
        words.push_back(element.string);
    return words;
}

// Returns an empty table if the array has none with that name.
const Value& table_named(const Value& array, const std::string& name) {
    static const Value missing{};
    for (const Value& table : array.elements) {
        if (get(table, "name").string == name) return table;
    }
    return missing;
}

// Returns whether the route forwards to the service. Checking for the cluster `app` is not enough, because
// the user may define a second cluster with the service's address, for example to set other timeouts.
bool leads_to_application(const Value& file, const Value& route, const config::HostPort& application) {
    Words clusters{get(route, "cluster").string};
    for (const Value& weighted : get(route, "clusters").elements)
        clusters.push_back(get(weighted, "name").string);
    for (const Member& range : get(get(route, "ranges"), "from").members)
        clusters.push_back(range.value.string);

    const auto is_application = [&](const std::string& endpoint) {
        if (endpoint == "${UPSTREAM}" || endpoint.starts_with("${UPSTREAM:")) return true;
        const Result<config::HostPort> address = config::parse_endpoint(endpoint);
        return address && address->port == application.port &&
               (address->host == application.host || config::is_loopback(address->host));
    };
    return std::ranges::any_of(clusters, [&](const std::string& name) {
        const Value& cluster = table_named(get(file, "cluster"), name);
        return name == "app" || std::ranges::any_of(words_of(get(cluster, "endpoints")), is_application);
    });
}

bool takes_writes(const Value& route) {
    const Words methods = words_of(get(get(route, "match"), "methods"));
    const auto is_write = [](const std::string& method) {
        return method != "GET" && method != "HEAD" && method != "OPTIONS" && method != "TRACE";
    };
    return !get(route, "safe").boolean && (methods.empty() || std::ranges::any_of(methods, is_write));
}

std::string mode_of(const Value& keys) {
    return has(keys, "mode") ? get(keys, "mode").string : "request";
}

// Mirrors IdempotencySettings::methods_cover().
Words keyed_methods(const Value& keys) {
    if (has(keys, "methods")) return words_of(get(keys, "methods"));
    const Words parts = words_of(get(keys, "key"));
    const bool in_header = parts.empty() || (parts.size() == 1 && parts.front().starts_with("header:"));
    if (in_header && mode_of(keys) != "webhook") return {"POST", "PATCH", "PUT", "DELETE"};
    return {"POST", "PATCH"};
}

bool takes_keyed_methods(const Value& route, const Value& keys) {
    const Words methods = words_of(get(get(route, "match"), "methods"));
    return methods.empty() || std::ranges::find_first_of(methods, keyed_methods(keys)) != methods.end();
}

// Returns the idempotency settings that `route` inherits from the route named "app". `written_app` is the
// route "app" as inject generated it, and `app` is the same route with the user's changes.
//
// `route` inherits the user's changes only if `app` matches every path that `route` matches. The changes may
// turn on `exactly-once`, and the handlers of other paths might not write the marks that it needs. A changed
// namespace is always inherited.
Value keys_to_inherit(const Value& route, const Value& app, const Value& written_app) {
    const Value& changed = get(app, kKeys);
    if (has(changed, "store") && covers_paths(app, route)) return changed;
    Value keys = get(written_app, kKeys);
    for (const char* const setting : {"namespace", "previous_store"}) {
        if (has(changed, setting)) set_default(keys, setting, get(changed, setting));
    }
    return keys;
}

// Fills in the route's `idempotency` table from `keys`. A table that names its own store counts as complete,
// and inherits nothing. A table with a different `mode` inherits only the store and the namespace, because
// settings such as `exactly-once` may be invalid in that mode.
void inherit_keys(Value& route, const Value& keys, const Value& app) {
    const bool needs_keys = has(route, kKeys) || (takes_writes(route) && takes_keyed_methods(route, keys));
    if (!needs_keys || !has(keys, "store") || has(get(route, kKeys), "store")) return;
    Value& own = set_default(route, kKeys, {});
    const bool has_own_mode = has(own, "mode") && mode_of(own) != mode_of(keys);
    const bool has_own_source = has(own, "header") || has(own, "key");
    const bool inherits_reexecute =
        !has_own_mode && !has(own, "on_unknown") && get(keys, "on_unknown").string == "reexecute";

    for (const Member& setting : keys.members) {
        if (has_own_source && (setting.key == "header" || setting.key == "key")) continue;
        if (!has_own_mode || setting.key == "store" || setting.key == "previous_store" ||
            setting.key == "namespace")
            set_default(own, setting.key, setting.value);
    }

    // on_unknown = "reexecute" and upstream_deduplicates together declare that the service has a unique index
    // on the idempotency key. That index may not cover keys from other sources, such as another header. So
    // inherit upstream_deduplicates only if the route reads its key from the same source as `app`.
    if (inherits_reexecute && !has_own_source && has(app, kDeduplicates))
        set_default(route, kDeduplicates, get(app, kDeduplicates));
}

// Sets `namespace = ""` unless the route names a namespace. Validation requires an explicit namespace on
// routes that differ in listener, clusters or match.headers. The empty name selects the default namespace, so
// stored keys are still found.
void name_namespace(Value& route) {
    Value empty;
    empty.kind = Value::Kind::kString;
    set_default(set_default(route, kKeys, {}), "namespace", empty);
}

GuardOptOuts inherit(Value& merged, const Value& written, const config::HostPort& application) {
    GuardOptOuts opt_outs;
    if (!has(merged, "route")) return opt_outs;
    const Value& written_app = table_named(get(written, "route"), "app");
    const Value app = table_named(get(merged, "route"), "app");

    std::vector<Value>& routes = set_default(merged, "route", {}).elements;
    std::vector<Value*> keyed;
    for (std::size_t i = 0; i < routes.size(); ++i) {
        Value& route = routes[i];
        if (erase_if_false(route, kGuard)) opt_outs.insert(i);
        if (!leads_to_application(merged, route, application)) continue;

        if (!is_false(get(route, kKeys))) inherit_keys(route, keys_to_inherit(route, app, written_app), app);
        if (!opt_outs.contains(i) && has(written_app, kGuard) && takes_writes(route))
            set_default(route, kGuard, get(written_app, kGuard));
        if (uses_keys(route)) keyed.push_back(&route);
    }
    if (keyed.size() > 1) {
        for (Value* route : keyed)
            name_namespace(*route);
    }
    return opt_outs;
}

// ---- The paths of --exactly-once ----

bool is_path_condition(const Member& condition) {
    return condition.key == "path" || condition.key == "path_prefix";
}

// Returns the pattern of the paths that both `route` and `pattern` match, or "".
std::string common_paths(const Value& route, const std::string& pattern) {
    const std::string& path = get(get(route, "match"), "path").string;
    const std::string& prefix = get(get(route, "match"), "path_prefix").string;
    if (path_matches(path, prefix, pattern)) return pattern;
    const std::string narrowed = with_ids_from(pattern, path.empty() ? prefix : path);
    return path_matches(path, prefix, narrowed) ? narrowed : "";
}

// Returns whether one of the `earlier` routes takes all requests for `path` away from `route`.
bool is_taken(const std::vector<Value>& earlier, const Value& route, const std::string& path) {
    return std::ranges::any_of(earlier, [&](const Value& other) {
        return get(other, "listener").string == get(route, "listener").string &&
               std::ranges::all_of(get(other, "match").members, is_path_condition) &&
               common_paths(other, path) == path;
    });
}

bool has_only_exactly_once_paths(const Value& route, const Words& patterns) {
    const std::string& path = get(get(route, "match"), "path").string;
    const auto covers = [&path](const std::string& pattern) { return path_matches(pattern, "", path); };
    return !path.empty() && std::ranges::any_of(patterns, covers);
}

void turn_exactly_once_on(Value& route) {
    set_string(set_default(route, kKeys, {}), "on_unknown", "exactly-once");
    // Remove upstream_deduplicates. It lets the sidecar resend a request, but an exactly-once route may send
    // a request only once for each claim on its key.
    std::erase_if(route.members, [](const Member& one) { return one.key == kDeduplicates; });
}

Value exactly_once_copy(Value route, const std::string& path, std::size_t number) {
    // Refuse a route with rewrite.prefix. The copy matches the full path instead of a prefix, so the rewrite
    // would replace the whole path.
    if (has(get(route, "rewrite"), "prefix")) {
        throw InjectRefusal{"--exactly-once " + path +
                            ": its route in --config-file has rewrite.prefix; give the path its own route"};
    }
    set_string(route, "name", "exactly-once-" + std::to_string(number));
    Value& match = set_default(route, "match", {});
    std::erase_if(match.members, is_path_condition);
    set_string(match, "path", path);
    turn_exactly_once_on(route);
    return route;
}

void exactly_once(Value& merged, GuardOptOuts& opt_outs, const Words& patterns,
                  const config::HostPort& application) {
    if (!has(merged, "route")) return;
    std::vector<Value>& routes = set_default(merged, "route", {}).elements;
    std::vector<Value> originals = std::exchange(routes, {});
    const GuardOptOuts original_opt_outs = std::exchange(opt_outs, {});
    std::size_t copies = 0;
    for (std::size_t i = 0; i < originals.size(); ++i) {
        const auto append = [&](Value route) {
            if (original_opt_outs.contains(i)) opt_outs.insert(routes.size());
            routes.push_back(std::move(route));
        };
        Value& original = originals[i];
        const bool supports_exactly_once =
            uses_keys(original) && leads_to_application(merged, original, application);
        if (supports_exactly_once && has_only_exactly_once_paths(original, patterns)) {
            turn_exactly_once_on(original);
        } else if (supports_exactly_once) {
            for (const std::string& pattern : patterns) {
                const std::string path = common_paths(original, pattern);
                if (path.empty() || is_taken(routes, original, path)) continue;
                ++copies;
                append(exactly_once_copy(original, path, copies));
            }
        }
        append(std::move(original));
    }
}

}  // namespace route_inheritance
}  // namespace

bool covers_paths(const config::Value& route, const config::Value& other) {
    const auto match = [](const config::Value& table, const char* key) {
        return route_inheritance::get(route_inheritance::get(table, "match"), key).string;
    };
    const std::string path = match(other, "path");
    if (!match(route, "path").empty()) return match(route, "path") == path;
    const std::string prefix = match(route, "path_prefix");
    return prefix == "/" || (path.empty() ? match(other, "path_prefix") : path).starts_with(prefix);
}

GuardOptOuts inherit_protections(config::Value& merged, const config::Value& written,
                                 const config::HostPort& application) {
    return route_inheritance::inherit(merged, written, application);
}

void protect_exactly_once_paths(config::Value& merged, GuardOptOuts& opt_outs,
                                const std::vector<std::string>& paths, const config::HostPort& application) {
    route_inheritance::exactly_once(merged, opt_outs, paths, application);
}

}  // namespace outrider::cli
