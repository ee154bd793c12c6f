#include "config/overlay.h"

#include <algorithm>
#include <map>
#include <set>

#include "config/resources.h"
#include "config/rules/shadowed_routes.h"
#include "config/rules/validate.h"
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

// Maps each guarded route of the own file to the first route of the version that takes all its requests.
using Takers = std::map<const RouteSettings*, const RouteSettings*>;

Takers takers_of(const Settings& own, const Settings& version) {
    Takers out;
    for (const RouteSettings& guarded : own.routes) {
        if (guarded.leader_guard.empty()) continue;
        out[&guarded] = std::find_if(
            version.routes.data(), version.routes.data() + version.routes.size(), [&](const auto& route) {
                return route.listener == guarded.listener && shadows(route.match, guarded.match);
            });
    }
    return out;
}

// The sidecar's own file may let some requests bypass the guard, such as health checks. A version may let
// only the same requests bypass it.
bool has_precedent(const RouteSettings& route, const Takers& takers,
                   const std::set<const RouteSettings*>& own_routes) {
    bool shielded = true;
    for (const RouteSettings* const model : own_routes) {
        if (!route.leader_guard.empty() && model->leader_guard == route.leader_guard) return true;
        if (model->listener != route.listener) continue;
        if (!model->leader_guard.empty()) {
            shielded = shielded && takers.at(model) < &route;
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
    const Takers takers = takers_of(own, version);
    for (const auto& [endpoint, own_routes] : routes_by_endpoint(own)) {
        const auto guard = std::find_if(own_routes.begin(), own_routes.end(),
                                        [](const RouteSettings* r) { return !r->leader_guard.empty(); });
        if (guard == own_routes.end()) continue;
        for (const RouteSettings* const route : reached[endpoint]) {
            if (has_precedent(*route, takers, own_routes)) continue;
            const std::string key = indexed("route", static_cast<std::size_t>(route - version.routes.data()));
            diagnostics.error(
                key,
                "reaches " + endpoint + " without leader_guard = " + in_quotes((*guard)->leader_guard) +
                    ", which the sidecar's own file puts in front of that endpoint; a follower could write");
        }
    }
}

// The version in use may be one that this sidecar cannot serve, so its mistakes are ignored.
Settings settings_in_use(const Value& own, const Value& in_use, const EnvLookup& env) {
    const auto allowed = routing_variables(own);
    const EnvLookup limited = [&](const std::string& name) {
        return allowed.contains(name) ? env(name) : std::nullopt;
    };
    Diagnostics ignored("");
    ReadContext context{ignored, limited};
    const Value nothing;
    TableReader root(context, nothing, "");
    TableReader routing(context, in_use, "");
    return read_sections(root, routing, "");
}

// Holds settings, and the document that names their routes without expanding a variable.
struct Routing {
    const Settings& settings;
    const Value& document;
};

// Refuses the losses that the proposal does not allow.
class Refusals {
  public:
    Refusals(const Proposal& proposal, Diagnostics& diagnostics)
        : proposal_(proposal), diagnostics_(diagnostics) {}

    void add(const Weakening& found, const std::string& what) {
        const bool allowed = std::count(proposal_.allow.begin(), proposal_.allow.end(), found.guardrail) != 0;
        const bool at_once = needs_now(found.guardrail);
        if ((allowed && !(at_once && proposal_.trial)) || ++counts_[found.guardrail] > kPerGuardrailMax)
            return;
        const std::string key = found.after ? indexed("route", *found.after) : "route";
        const char* const advice = allowed ? "; two such versions must not run side by side, so use --allow "
                                           : "; if that is meant, use --allow ";
        diagnostics_.lost_guardrail(
            key, what + advice + std::string(found.guardrail) + (at_once ? " --now" : ""), found.guardrail);
    }

  private:
    // A report has ten lines, and must name each guardrail.
    static constexpr std::size_t kPerGuardrailMax = 3;

    const Proposal& proposal_;
    Diagnostics& diagnostics_;
    std::map<std::string_view, std::size_t> counts_;
};

void check_guardrails(const Routing& own, const Routing& version, const Proposal& proposal,
                      const EnvLookup& env, Diagnostics& diagnostics) {
    std::vector<Weakening> below_own = weakenings(own.settings, version.settings);
    std::vector<std::string> said;
    Refusals refusals(proposal, diagnostics);
    if (!proposal.in_use.empty()) {
        Diagnostics ignored("");
        const Value document = parse_document(proposal.in_use, ignored);
        Settings in_use = settings_in_use(own.document, document, env);
        in_use.node = own.settings.node;
        in_use.stores = own.settings.stores;
        default_namespaces(in_use);
        for (const Weakening& found : weakenings(in_use, version.settings)) {
            said.push_back(explain(found, document, version.document));
            refusals.add(found, said.back());
        }
        // What the version in use has lost already is not lost again. The own file still counts, because two
        // versions could remove a route and bring it back without its guardrail.
        std::set<std::pair<std::string_view, std::size_t>> lost;
        for (const Weakening& found : below_own.empty() ? below_own : weakenings(own.settings, in_use))
            lost.emplace(found.guardrail, found.before);
        std::erase_if(below_own,
                      [&](const Weakening& one) { return lost.contains({one.guardrail, one.before}); });
    }
    std::sort(said.begin(), said.end());
    for (const Weakening& found : below_own) {
        const std::string what = explain(found, own.document, version.document);
        if (std::binary_search(said.begin(), said.end(), what)) continue;
        refusals.add(found, (proposal.in_use.empty() ? "" : "the own file's ") + what);
    }
}

}  // namespace

LoadResult parse_layers(const ParsedFile& own, const Layer& version, const Proposal* proposal,
                        const EnvLookup& env, const std::string& host_name,
                        std::optional<Bytes> memory_limit) {
    const LoadResult& alone = own.loaded;
    if (!alone.settings) return alone;
    Diagnostics diagnostics(version.name);
    const Value& lower = own.document;
    Value upper = parse_version(version.text, diagnostics);
    // An earlier `ctl` stored the whole file.
    std::erase_if(upper.members, [](const Member& section) { return !is_routing(section.key); });
    check_variables(lower, upper, diagnostics);
    // Even a diagnostic without the value would tell something about a forbidden variable.
    if (diagnostics.has_errors()) return {std::nullopt, diagnostics.take()};

    ReadContext context{diagnostics, env};
    TableReader root(context, lower, "");
    TableReader routing(context, upper, "");
    Settings settings = read_sections(root, routing, host_name);
    fit_stores(settings, memory_limit, diagnostics);
    validate(settings, diagnostics);
    const bool valid = !diagnostics.has_errors();
    if (valid) check_guards(*alone.settings, settings, diagnostics);
    LoadResult result;
    const bool guarded = !diagnostics.has_errors();
    result.diagnostics = diagnostics.take();
    const Variables own_variables(lower, env), version_variables(upper, env);
    for (Diagnostic& found : result.diagnostics) {
        const std::string section = found.key.substr(0, found.key.find_first_of(".["));
        if (!is_routing(section) && member_named(lower, section) != nullptr) {
            found.file = own.name;
            own_variables.conceal(found);
        } else {
            version_variables.conceal(found);
            found.reason = own_variables.conceal(found.reason);
        }
        // The text may be written for a newer program.
        if (found.unknown_key) found.reason += "; this is outrider " OUTRIDER_VERSION;
    }
    // These messages quote no value, and must keep their words even if a variable has the same value.
    if (valid && proposal != nullptr)
        check_guardrails({*alone.settings, lower}, {settings, upper}, *proposal, env, diagnostics);
    if (guarded && !diagnostics.has_errors()) result.settings = std::move(settings);
    const std::vector<Diagnostic> lost = diagnostics.take();
    result.diagnostics.insert(result.diagnostics.end(), lost.begin(), lost.end());
    return result;
}

}  // namespace outrider::config
