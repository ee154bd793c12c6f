#include "config/overlay.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/contains.h"
#include "config/file_references.h"
#include "config/old_spellings.h"
#include "config/resources.h"
#include "config/rules/catch_all.h"
#include "config/rules/shadowed_routes.h"
#include "config/rules/validate.h"
#include "config/schema.h"
#include "config/sections.h"
#include "config/text/environment.h"
#include "config/text/variables.h"
#include "config/version_text.h"

namespace outrider::config {
namespace {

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

// Returns the environment variables that the routes and clusters use, each with the position of one use.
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
                          "a config version cannot read the " + variable_label(name) +
                              ", because no route or cluster in the local config file reads it");
    }
}

// Maps each endpoint to the routes that reach it, in their order.
using RoutesByEndpoint = std::map<std::string, std::set<const RouteSettings*>>;

RoutesByEndpoint routes_by_endpoint(const Settings& settings) {
    std::map<std::string, std::vector<const RouteSettings*>> users;
    for (const RouteSettings& route : settings.routes) {
        for (const WeightedCluster& choice : route.clusters)
            users[choice.name].push_back(&route);
    }

    RoutesByEndpoint out;
    for (const ClusterSettings& cluster : settings.clusters) {
        for (const std::string& endpoint : endpoints_of(cluster, settings.node))
            out[endpoint].insert(users[cluster.name].begin(), users[cluster.name].end());
    }
    return out;
}

// Maps each guarded route of the local config file to its covering route. The covering route is the first
// route of the config version that matches all of the guarded route's requests. If there is no such route,
// the pointer is one past the version's last route.
using CoveringRoutes = std::map<const RouteSettings*, const RouteSettings*>;

CoveringRoutes covering_routes(const Settings& own, const Settings& version) {
    CoveringRoutes out;
    for (const RouteSettings& guarded : own.routes) {
        if (guarded.leader_guard.empty()) continue;
        out[&guarded] = std::find_if(
            version.routes.data(), version.routes.data() + version.routes.size(), [&](const auto& route) {
                return route.listener == guarded.listener && shadows(route.match, guarded.match);
            });
    }
    return out;
}

// Returns whether `route`, from the config version, is allowed to reach an endpoint that the local config
// file protects with a leader_guard. `own_routes` are the file's routes to that endpoint. The file may let
// some requests, such as health checks, bypass the guard. A config version must not let any other requests
// bypass the guard.
bool is_allowed_by_local_config(const RouteSettings& route, const CoveringRoutes& covering,
                                const std::set<const RouteSettings*>& own_routes) {
    // Stays true as long as every guarded route that this loop has passed has a covering route before
    // `route`. In that case, the requests of those guarded routes never reach `route`.
    bool shielded = true;
    for (const RouteSettings* const own_route : own_routes) {
        if (!route.leader_guard.empty() && own_route->leader_guard == route.leader_guard) return true;
        if (own_route->listener != route.listener) continue;
        if (!own_route->leader_guard.empty()) {
            // Both pointers point into the version's routes, so the lower one is the earlier route.
            shielded = shielded && covering.at(own_route) < &route;
            continue;
        }

        if (!shielded || own_route->rewrite != route.rewrite) continue;
        const bool covers =
            route.rewrite.prefix ? own_route->match == route.match : shadows(own_route->match, route.match);
        if (covers) return true;
    }
    return false;
}

void check_guards(const Settings& own, const Settings& version, Diagnostics& diagnostics) {
    if (own.leadership.empty()) return;

    RoutesByEndpoint reached = routes_by_endpoint(version);
    const CoveringRoutes covering = covering_routes(own, version);
    for (const auto& [endpoint, own_routes] : routes_by_endpoint(own)) {
        const auto guard = std::find_if(own_routes.begin(), own_routes.end(), [](const RouteSettings* route) {
            return !route->leader_guard.empty();
        });
        if (guard == own_routes.end()) continue;
        for (const RouteSettings* const route : reached[endpoint]) {
            if (is_allowed_by_local_config(*route, covering, own_routes)) continue;
            const std::string key = indexed("route", static_cast<std::size_t>(route - version.routes.data()));
            diagnostics.error(key, "reaches " + endpoint +
                                       " without leader_guard = " + in_quotes((*guard)->leader_guard) +
                                       ", which the local config file requires for that endpoint; a follower "
                                       "could receive writes");
        }
    }
}

// Returns the routes and clusters of the service's current config version. That version may be invalid on
// this sidecar, but it is only needed for a comparison, so its errors are ignored.
Settings settings_in_use(const Value& own, Value in_use, const EnvLookup& env) {
    const auto allowed = routing_variables(own);
    const EnvLookup limited = [&](const std::string& name) {
        return allowed.contains(name) ? env(name) : std::nullopt;
    };
    migrate_old_spellings(in_use, limited);

    Diagnostics ignored("");
    ReadContext context{ignored, limited};
    const Value nothing;
    TableReader root(context, nothing, "");
    TableReader routing(context, in_use, "");
    return read_sections(root, routing, "");
}

// Pairs settings with the document from which they were read. Messages take route names from the document,
// where variables are not expanded, so that they cannot reveal a variable's value.
struct Routing {
    const Settings& settings;
    const Value& document;
};

// Reports an error for each failed safety check (safety_checks.h) that the proposal does not allow.
class LossReporter {
  public:
    LossReporter(const Proposal& proposal, Diagnostics& diagnostics)
        : proposal_(proposal), diagnostics_(diagnostics) {}

    void add(const Weakening& found, const std::string& what) {
        const bool allowed = contains(proposal_.allow, found.safety_check);
        const bool at_once = needs_now(found.safety_check);
        const bool now_missing = at_once && proposal_.canary_phase;
        if (allowed && !now_missing) return;

        std::size_t& count = counts_[found.safety_check];
        ++count;
        if (count > kPerSafetyCheckMax) return;

        const std::string key = found.after ? indexed("route", *found.after) : "route";
        const char* const advice =
            allowed ? "; these two config versions must not run side by side, so use --allow "
                    : "; if this is intended, use --allow ";
        diagnostics_.lost_safety_check(
            key, what + advice + std::string(found.safety_check) + (at_once ? " --now" : ""),
            found.safety_check);
    }

  private:
    // A sidecar's report to the control plane is limited to ten lines, which must hold the errors of all
    // three safety checks.
    static constexpr std::size_t kPerSafetyCheckMax = 3;

    const Proposal& proposal_;
    Diagnostics& diagnostics_;
    std::map<std::string_view, std::size_t> counts_;
};

void check_safety_checks(const Routing& own, const Routing& version, const Proposal& proposal,
                         const EnvLookup& env, Diagnostics& diagnostics) {
    std::vector<Weakening> lost_from_own = weakenings(own.settings, version.settings);
    std::vector<std::string> reported;
    LossReporter reporter(proposal, diagnostics);

    if (!proposal.in_use.empty()) {
        Diagnostics ignored("");
        const Value document = parse_document(proposal.in_use, ignored);
        Settings in_use = settings_in_use(own.document, document, env);
        in_use.node = own.settings.node;
        in_use.stores = own.settings.stores;
        default_namespaces(in_use);
        inherit_idempotency(in_use, ignored);
        for (const Weakening& found : weakenings(in_use, version.settings)) {
            reported.push_back(explain(found, document, version.document));
            reporter.add(found, reported.back());
        }

        // Also compare the new version with the local config file. Otherwise, one version could remove a
        // protected route, and the next could restore it without the protection. Skip the file's protections
        // that the version in use has already lost.
        std::set<std::pair<std::string_view, std::size_t>> lost;
        for (const Weakening& found :
             lost_from_own.empty() ? lost_from_own : weakenings(own.settings, in_use))
            lost.emplace(found.safety_check, found.before);
        std::erase_if(lost_from_own,
                      [&](const Weakening& one) { return lost.contains({one.safety_check, one.before}); });
    }

    std::sort(reported.begin(), reported.end());
    for (const Weakening& found : lost_from_own) {
        const std::string what = explain(found, own.document, version.document);
        if (std::binary_search(reported.begin(), reported.end(), what)) continue;
        reporter.add(found, (proposal.in_use.empty() ? "" : "the local config file's ") + what);
    }
}

}  // namespace

LoadResult parse_layers(const ParsedFile& own, const Layer& version, const Proposal* proposal,
                        const EnvLookup& variables, const std::string& host_name,
                        std::optional<Bytes> memory_limit) {
    const EnvLookup env = own.lookup(variables);
    const LoadResult& alone = own.loaded;
    if (!alone.settings) return alone;

    Diagnostics diagnostics(version.name);
    const Value& own_document = own.document;
    Value version_document = parse_version(version.text, diagnostics);
    // A version replaces the routes and clusters and nothing else, whatever its text contains.
    std::erase_if(version_document.members, [](const Member& section) { return !is_routing(section.key); });
    check_variables(own_document, version_document, diagnostics);
    // If the version uses a variable that it may not read, stop before reading any values. A later diagnostic
    // could leak information about that variable, even without quoting its value.
    if (!diagnostics.has_errors()) limit_substitutions(version_document, env, diagnostics);
    if (diagnostics.has_errors()) return {std::nullopt, diagnostics.take()};
    migrate_old_spellings(version_document, env);

    LoadResult result;
    if (proposal == nullptr) diagnostics.tolerate_hazards(result.hazards);
    ReadContext context{diagnostics, env, all_keys};
    TableReader root(context, own_document, "");
    TableReader routing(context, version_document, "");
    Settings settings = read_sections(root, routing, host_name);
    fit_stores(settings, memory_limit, diagnostics);
    validate(settings, diagnostics);
    inherit_idempotency(settings, diagnostics);
    for (const Member& section : own_document.members) {
        if (!is_routing(section.key)) add_file_references(section, settings.file_references);
    }
    for (const Member& section : version_document.members)
        add_file_references(section, settings.file_references);
    const bool valid = !diagnostics.has_errors();
    if (valid) check_guards(*alone.settings, settings, diagnostics);

    const bool guards_kept = !diagnostics.has_errors();
    result.diagnostics = diagnostics.take();
    const Variables own_variables(own_document, env);
    const Variables version_variables(version_document, env);
    const auto attribute = [&](Diagnostic& found) {
        const std::string section = found.key.substr(0, found.key.find_first_of(".["));
        if (!is_routing(section) && member_named(own_document, section) != nullptr) {
            found.file = own.name;
            own_variables.conceal(found);
        } else {
            version_variables.conceal(found);
            found.reason = own_variables.conceal(found.reason);
        }
        // The version may be written for a newer release of outrider.
        if (found.unknown_key) found.reason += "; this is outrider " OUTRIDER_VERSION;
    };
    std::ranges::for_each(result.diagnostics, attribute);
    std::ranges::for_each(result.hazards, attribute);

    // Run the safety checks only now, so that their messages do not pass through conceal() above. These
    // messages quote no values, so they need no concealing. conceal() would garble a message in which a word
    // happens to equal a variable's value.
    if (valid && proposal != nullptr)
        check_safety_checks({*alone.settings, own_document}, {settings, version_document}, *proposal, env,
                            diagnostics);
    if (guards_kept && !diagnostics.has_errors()) result.settings = std::move(settings);
    const std::vector<Diagnostic> lost = diagnostics.take();
    result.diagnostics.insert(result.diagnostics.end(), lost.begin(), lost.end());
    return result;
}

}  // namespace outrider::config
