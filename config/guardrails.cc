#include "config/guardrails.h"

#include <algorithm>
#include <map>
#include <unordered_map>

#include <arpa/inet.h>

#include "base/bytes.h"
#include "base/function_ref.h"
#include "base/tls/caller.h"
#include "config/rules/shadowed_routes.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

constexpr std::size_t kGuardrailWorkMax = 30'000'000;  // comparisons; under a second
constexpr std::string_view kTooMany = "cannot be compared, because too many routes change at once";

using Route = RouteSettings;
using Endpoints = std::set<std::string>;

bool intersect(const Endpoints& a, const Endpoints& b) {
    if (a.size() > b.size()) return intersect(b, a);
    return std::any_of(a.begin(), a.end(), [&](const std::string& one) { return b.contains(one); });
}

// Holds one side of the comparison.
struct Side {
    struct Cluster {
        const ClusterSettings* settings = nullptr;
        Endpoints endpoints{};
    };

    explicit Side(const Settings& settings) : routes(settings.routes) {
        for (const ClusterSettings& one : settings.clusters)
            clusters[one.name] = {&one, endpoints_of(one, settings.node)};
    }
    // A text that no sidecar has validated may name a cluster that does not exist.
    const Cluster& cluster(const std::string& name) const {
        static const ClusterSettings no_settings;
        static const Cluster none{&no_settings};
        const auto found = clusters.find(name);
        return found == clusters.end() ? none : found->second;
    }
    // Lists the endpoints of each cluster that gets the route's requests.
    std::vector<const Endpoints*> upstreams(const Route& route) const {
        std::vector<const Endpoints*> out;
        for (const WeightedCluster& choice : route.clusters)
            out.push_back(&cluster(choice.name).endpoints);
        return out;
    }

    const std::vector<Route>& routes;
    std::map<std::string, Cluster> clusters;
};

// ---- callers ----

// Says whether each client that may call `narrow` may also call `wide`.
bool admits_all(const Route& wide, const Route& narrow) {
    if (wide.callers.empty() || narrow.callers.empty()) return wide.callers.empty();
    // A pattern that is read as a name matches exactly the patterns that are at least as wide.
    return std::all_of(narrow.callers.begin(), narrow.callers.end(),
                       [&](const std::string& pattern) { return tls::is_listed(wide.callers, pattern); });
}

std::string_view callers_lost(const Route& old, const Route* now) {
    const bool refuses = now == nullptr || (now->respond && now->respond->status >= 400);
    if (refuses || admits_all(old, *now)) return {};
    return now->callers.empty() ? "loses its callers, so every client may call" : "admits more callers";
}

// Returns the methods and paths that the route's upstream can get.
MatchSettings upstream_view(const Route& route) {
    MatchSettings out{{}, route.match.path, route.match.path_prefix, route.match.methods, {}};
    if (!route.rewrite.prefix) return out;
    out.path.clear();
    out.path_prefix = *route.rewrite.prefix;
    if (out.path_prefix.ends_with('/')) out.path_prefix.pop_back();
    return out;
}

// Says whether both routes forward a request in the same way. Another Host
// opens no way to `old`, unless more than the path and method tells the requests of `old` apart.
bool forwards_alike(const Route& old, const Route& now) {
    const bool by_path = old.match.host.empty() && old.match.headers.empty();
    return now.listener == old.listener && now.rewrite.prefix == old.rewrite.prefix &&
           (by_path || now.rewrite.host == old.rewrite.host) &&
           (!old.rewrite.prefix || now.match.path_prefix == old.match.path_prefix);
}

// ---- keys ----

bool same_selector(const Selector& a, const Selector& b) {
    return a.kind == b.kind && a.segment == b.segment &&
           (a.kind == Selector::Kind::kHeader ? iequals(a.name, b.name) : a.name == b.name);
}

bool same_selectors(const std::vector<Selector>& a, const std::vector<Selector>& b) {
    return std::equal(a.begin(), a.end(), b.begin(), b.end(), same_selector);
}

// A route that responds or redirects executes nothing. So keys are compared as if it were absent: they must
// still be there when a later change removes that route.
// The exception is a 307 or 308 for all requests of `keyed`: each retry would be sent again, to another
// place.
bool is_skipped(const Route& route, std::string_view guardrail, const Route& keyed) {
    if (guardrail != kKeys) return false;
    if (!route.redirect) return route.respond.has_value();
    return route.redirect->status < 307 || !shadows(route.match, keyed.match);
}

MatchSettings in_lower_case(MatchSettings match) {
    match.path = to_lower(match.path);
    match.path_prefix = to_lower(match.path_prefix);
    return match;
}

std::string_view keys_lost(const Route& old, const Route* now, const std::string& method) {
    if (now == nullptr) return "loses requests that have keys, so a retry does not get its response";
    if (!now->idempotency) return "loses its idempotency keys";
    const IdempotencySettings &was = *old.idempotency, &is = *now->idempotency;
    if (was.store != is.store) return "forgets its keys, because its store changes";
    if (was.key_namespace != is.key_namespace)
        return "forgets its keys, because its namespace changes (in a shared store the default is "
               "node.service)";
    if (!same_selectors(was.scope, is.scope)) return "forgets its keys, because its scope changes";
    if (!std::is_permutation(was.cookies.begin(), was.cookies.end(), is.cookies.begin(), is.cookies.end()))
        return "forgets its keys, because its cookies change";
    if (!same_selectors(was.key, is.key)) return "forgets its keys, because its key changes";
    // Content mode keeps the keys that clients send.
    if (was.mode != is.mode && (was.webhook() || !is.content()))
        return "forgets its keys, because its mode changes";
    if (std::find(is.methods.begin(), is.methods.end(), method) == is.methods.end())
        return "forgets the keys of one of its methods";
    if (is.key_window() < was.key_window()) return "forgets its keys sooner, because its window is shorter";
    if (is.on_unknown == OnUnknown::kReexecute && was.on_unknown != is.on_unknown)
        return "forgets the keys whose outcome is unknown, because on_unknown is \"reexecute\"";
    return {};
}

// ---- ranges ----

// Returns the clusters that may get `key`.
std::vector<std::string> clusters_for(const Route& route, const std::string* key) {
    std::vector<std::string> out;
    if (route.ranges && key != nullptr) {
        const std::vector<std::string>& starts = route.ranges->starts;
        const auto above = std::upper_bound(starts.begin(), starts.end(), *key) - starts.begin();
        if (above > 0)
            out.push_back(route.clusters[route.ranges->clusters[static_cast<std::size_t>(above - 1)]].name);
        return out;
    }
    for (const WeightedCluster& choice : route.clusters) {
        if (choice.weight != 0) out.push_back(choice.name);
    }
    return out;
}

class Comparison {
  public:
    Comparison(const Settings& before, const Settings& after) : old_(before), new_(after) {
        std::unordered_map<std::string, std::size_t> first;
        for (std::size_t i = 0; i < old_.routes.size(); ++i)
            first.try_emplace(match_text(old_.routes[i]), i);
        for (std::size_t k = 0; k < new_.routes.size(); ++k) {
            const auto found = first.find(match_text(new_.routes[k]));
            same_match_.push_back(found == first.end() ? old_.routes.size() : found->second);
            all_.push_back(k);
            if (new_.routes[k].ranges) sharded_.push_back(k);
        }
    }

    std::vector<Weakening> run() {
        for (std::size_t i = 0; i < old_.routes.size(); ++i) {
            const Route& old = old_.routes[i];
            const auto callers = [&](const Route* now, const auto&) { return callers_lost(old, now); };
            const auto keys = [&](const Route* now, const auto& method) {
                return keys_lost(old, now, method);
            };
            const auto ranges = [&](const Route* now, const auto&) { return ranges_lost(old, now); };
            if (!old.callers.empty() && !follow(kCallers, i, {}, all_, callers)) find_bypass(i);
            if (old.idempotency) follow(kKeys, i, old.idempotency->methods, all_, keys);
            if (!old.clusters.empty()) follow(kRanges, i, {}, places_keys(old) ? all_ : sharded_, ranges);
        }
        return std::move(found_);
    }

  private:
    // Returns why a request is worse off at `now`, which is null if no route matches. Empty: it is not.
    using Judge = FunctionRef<std::string_view(const Route* now, const std::string& method)>;

    static std::string match_text(const Route& route) {
        const MatchSettings& match = route.match;
        std::string out = route.listener + '\n' + match.host + '\n' + match.path + '\n' + match.path_prefix;
        for (const std::string& method : match.methods)
            out += '\n' + method;
        for (const HeaderMatch& header : match.headers)
            out += '\n' + header.name + ':' + header.value;
        return out;
    }

    bool exhausted() const { return work_ > kGuardrailWorkMax; }
    bool add(std::string_view guardrail, std::size_t i, std::optional<std::size_t> k,
             std::string_view reason) {
        found_.push_back({guardrail, i, k, reason});
        return true;
    }

    // Follows the requests of the old route `i` with one of `methods` (empty: any) to the new routes
    // `candidates`. Returns whether it has added a finding.
    bool follow(std::string_view guardrail, std::size_t i, const std::vector<std::string>& methods,
                const std::vector<std::size_t>& candidates, Judge judge) {
        const Route& old = old_.routes[i];
        const std::optional<MatchSettings> wanted = overlap(old.match, {{}, {}, {}, methods, {}}, work_);
        if (!wanted) return false;
        for (const std::size_t k : candidates) {
            // An earlier old route got these requests. This makes the routes that stay as they are cheap.
            if (same_match_[k] < i && !is_skipped(old_.routes[same_match_[k]], guardrail, old)) continue;
            const Route& now = new_.routes[k];
            if (now.listener != old.listener || is_skipped(now, guardrail, old)) continue;
            if (same_match_[k] != i && exhausted()) return add(guardrail, i, {}, kTooMany);
            std::optional<MatchSettings> both = overlap(*wanted, now.match, work_);
            // A route with keys also takes a prefix's requests that differ from its own in letter case.
            if (!both && guardrail == kKeys && now.idempotency && old.match.path.empty())
                both = overlap(in_lower_case(*wanted), in_lower_case(now.match), work_);
            if (!both) continue;
            if (const auto why = judge_requests(guardrail, *both, i, k, judge); !why.empty())
                return add(guardrail, i, k, why);
            if (shadows(now.match, *wanted, work_)) return false;
        }
        const std::string_view why = judge_requests(guardrail, *wanted, i, new_.routes.size(), judge);
        return !why.empty() && add(guardrail, i, {}, why);
    }

    // Judges those of `requests` that no route before the old `i` or the new `k` takes. After the split by
    // method and path, several routes together cover a part only if one of them covers it.
    std::string_view judge_requests(std::string_view guardrail, MatchSettings requests, std::size_t i,
                                    std::size_t k, Judge judge) {
        const std::string& listener = old_.routes[i].listener;
        const auto taken = [&](const Side& side, std::size_t end, const MatchSettings& part) {
            return std::any_of(side.routes.data(), side.routes.data() + end, [&](const Route& earlier) {
                return earlier.listener == listener && !is_skipped(earlier, guardrail, old_.routes[i]) &&
                       shadows(earlier.match, part, work_);
            });
        };
        std::vector<std::string> methods = std::move(requests.methods);
        if (methods.empty()) methods.emplace_back();  // one that no route lists
        for (const std::string& method : methods) {
            const std::string_view why = judge(k < new_.routes.size() ? &new_.routes[k] : nullptr, method);
            if (why.empty()) continue;
            requests.methods = {method};
            std::vector<MatchSettings> parts{requests};
            if (!requests.path_prefix.empty() && !requests.path_prefix.ends_with('/')) {
                parts[0].path = std::exchange(parts[0].path_prefix, {});
                parts.emplace_back(requests).path_prefix += '/';
            }
            for (const MatchSettings& part : parts) {
                if (!taken(old_, i, part) && !taken(new_, k, part)) return why;
            }
        }
        return {};
    }

    // Finds a new route that brings other requests to the upstream and the paths of the old route `i`: from
    // another listener, by a rewrite, or for another host.
    void find_bypass(std::size_t i) {
        const Route& old = old_.routes[i];
        const MatchSettings protected_paths = upstream_view(old);
        for (const auto& [k, gained] : new_ways()) {
            const Route& now = new_.routes[k];
            const bool alike = forwards_alike(old, now);
            if (alike && !now.callers.empty()) continue;
            if (exhausted()) return void(add(kCallers, i, {}, kTooMany));
            work_ += 1 + old.callers.size() * now.callers.size();
            if (admits_all(old, now) || !overlap(protected_paths, upstream_view(now), work_)) continue;
            if (alike && overlap(old.match, now.match, work_)) continue;  // follow() has judged it
            for (const WeightedCluster& choice : old.clusters) {
                const Endpoints& endpoints = old_.cluster(choice.name).endpoints;
                if (!intersect(gained, endpoints) || (alike && was_open(endpoints))) continue;
                return void(add(kCallers, i, k, "has an upstream that more callers can reach"));
            }
        }
    }

    bool was_open(const Endpoints& endpoints) {
        work_ += old_.routes.size();
        return std::any_of(old_.routes.begin(), old_.routes.end(), [&](const Route& route) {
            const std::vector<const Endpoints*> reached = old_.upstreams(route);
            return route.callers.empty() &&
                   std::any_of(reached.begin(), reached.end(),
                               [&](const auto* some) { return intersect(*some, endpoints); });
        });
    }

    // Returns the endpoints that no old route let the requests and callers of the new route `k` reach.
    Endpoints endpoints_gained(std::size_t k) {
        const Route& now = new_.routes[k];
        Endpoints gained;
        for (const Endpoints* const some : new_.upstreams(now))
            gained.insert(some->begin(), some->end());
        const auto subtract = [&](const Route& old) {
            if (old.listener != now.listener || !shadows(old.match, now.match, work_) ||
                old.rewrite != now.rewrite || !admits_all(old, now) ||
                (now.rewrite.prefix && old.match.path_prefix != now.match.path_prefix))
                return;
            for (const Endpoints* const some : old_.upstreams(old)) {
                work_ += gained.size();
                std::erase_if(gained, [&](const std::string& one) { return some->contains(one); });
            }
        };
        // The route's own predecessor usually leaves nothing.
        if (same_match_[k] < old_.routes.size()) subtract(old_.routes[same_match_[k]]);
        for (std::size_t i = 0; i < old_.routes.size() && !gained.empty() && !exhausted(); ++i)
            subtract(old_.routes[i]);
        return gained;
    }

    const std::map<std::size_t, Endpoints>& new_ways() {
        if (new_ways_) return *new_ways_;
        new_ways_.emplace();
        for (const std::size_t k : all_) {
            if (Endpoints gained = endpoints_gained(k); !gained.empty()) (*new_ways_)[k] = std::move(gained);
        }
        return *new_ways_;
    }

    bool places_keys(const Route& old) const {
        return old.ranges || !old.leader_guard.empty() ||
               std::any_of(old.clusters.begin(), old.clusters.end(), [&](const WeightedCluster& choice) {
                   return old_.cluster(choice.name).settings->hash_key.has_value();
               });
    }

    // A shard is known by its endpoints, so a cluster may change its name, and gain or lose replicas. It may
    // not gain an endpoint of another shard.
    bool same_shard(const Route& old, const std::string& was, const std::string& is) {
        const Endpoints &before = old_.cluster(was).endpoints, &after = new_.cluster(is).endpoints;
        work_ += after.size();
        if (before == after) return true;
        Endpoints gained;
        std::set_difference(after.begin(), after.end(), before.begin(), before.end(),
                            std::inserter(gained, gained.end()));
        work_ += gained.size() * old.clusters.size();
        return gained.size() < after.size() &&
               std::none_of(
                   old.clusters.begin(), old.clusters.end(),
                   [&](const WeightedCluster& other) {
                       return intersect(old_.cluster(other.name).endpoints, gained);
                   });
    }

    // A null `key` stands for any key.
    bool keeps_shard(const Route& old, const Route& now, const std::string* key) {
        for (const std::string& was : clusters_for(old, key)) {
            for (const std::string& is : clusters_for(now, key)) {
                if (!same_shard(old, was, is)) return false;
            }
        }
        return true;
    }

    bool hashes_alike(const Route& old, const Route& now) const {
        for (const WeightedCluster& choice : old.clusters) {
            const Side::Cluster& was = old_.cluster(choice.name);
            if (!was.settings->hash_key) continue;
            for (const WeightedCluster& other : now.clusters) {
                const Side::Cluster& is = new_.cluster(other.name);
                const bool alike = is.settings->balance == was.settings->balance && is.settings->hash_key &&
                                   same_selector(*is.settings->hash_key, *was.settings->hash_key);
                if (!alike && intersect(was.endpoints, is.endpoints)) return false;
            }
        }
        return true;
    }

    std::string_view ranges_lost(const Route& old, const Route* now) {
        if (now == nullptr || now->clusters.empty()) return {};
        if (!old.leader_guard.empty() && !now->leader_guard.empty() && old.leader_guard != now->leader_guard)
            return "moves its keys to the leaders of another group";
        if (!hashes_alike(old, *now))
            return "moves keys between endpoints, because balance or hash_key changes";
        if (!old.ranges && !now->ranges) return {};
        if (!old.ranges || !now->ranges || !same_selector(old.ranges->key, now->ranges->key)) {
            if (keeps_shard(old, *now, nullptr)) return {};
            return !old.ranges    ? "gets ranges, which move keys to other shards"
                   : !now->ranges ? "loses its ranges, which moves keys to other shards"
                                  : "moves keys to other shards, because the key of its ranges changes";
        }
        for (const Route* const side : {&old, now}) {
            for (const std::string& start : side->ranges->starts) {
                if (!keeps_shard(old, *now, &start)) return "moves a range of keys to another shard";
            }
        }
        return {};
    }

    const Side old_, new_;
    // For each new route, this holds the first old route with the same listener and match, or the end.
    std::vector<std::size_t> same_match_;
    std::vector<std::size_t> all_, sharded_;                    // indexes of new routes
    std::optional<std::map<std::size_t, Endpoints>> new_ways_;  // by new route
    std::size_t work_ = 0;
    std::vector<Weakening> found_;
};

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

}  // namespace

std::set<std::string> endpoints_of(const ClusterSettings& cluster, const NodeSettings& node) {
    std::vector<HostPort> endpoints = cluster.endpoints;
    if (cluster.discover) endpoints.push_back({cluster.discover->name, cluster.discover->port});
    std::set<std::string> out;
    for (const HostPort& endpoint : endpoints)
        out.insert(to_string(HostPort{plain_host(endpoint.host, node), endpoint.port}));
    return out;
}

std::vector<Weakening> weakenings(const Settings& before, const Settings& after) {
    return Comparison(before, after).run();
}

std::vector<std::string> guardrails_of(const std::vector<Weakening>& found) {
    std::set<std::string> words;
    for (const Weakening& one : found)
        words.emplace(one.guardrail);
    return {words.begin(), words.end()};
}

}  // namespace outrider::config
