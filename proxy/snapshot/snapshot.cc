#include "proxy/snapshot/snapshot.h"

#include <algorithm>
#include <string_view>
#include <unordered_map>

#include "base/bytes.h"
#include "base/check.h"
#include "base/contains.h"
#include "base/random.h"
#include "base/uv/acceptor.h"
#include "filters/idempotency/stores/factory/open_store.h"
#include "filters/routing/balancer.h"
#include "proxy/health/cluster_health.h"
#include "proxy/snapshot/leader_cluster.h"
#include "proxy/snapshot/leader_state.h"
#include "proxy/snapshot/routing.h"

namespace outrider::proxy {

namespace {

void add_observed_metrics(RouteEntry& entry, const SnapshotParts& parts) {
    auto& requests = parts.registry.counter(
        "observed_requests_total", "Requests inspected by observe_duplicates.", {"route", "key", "outcome"});
    entry.observed.resize(parts.workers);
    for (unsigned w = 0; w < parts.workers; ++w) {
        for (const std::size_t has_key : {0U, 1U}) {
            const std::string_view key = has_key != 0 ? "yes" : "no";
            entry.observed[w][has_key] = {&requests.at({entry.settings->name, key, "other"}, w),
                                          &requests.at({entry.settings->name, key, "duplicate"}, w)};
        }
    }
}

filters::RetryLimits retry_limits(const config::RetrySettings& s) {
    filters::RetryLimits out;
    out.attempts = s.attempts;
    out.reset = s.on.reset;
    out.timeout = s.on.timeout;
    out.any_5xx = s.on.any_5xx;
    out.statuses = s.on.statuses;
    out.backoff_base = s.backoff_base;
    out.backoff_max = s.backoff_max;
    return out;
}

std::shared_ptr<RouteIdempotency> route_idempotency(const config::RouteSettings& route,
                                                    const std::vector<config::StoreSettings>& stores,
                                                    const SnapshotParts& parts) {
    auto out = std::make_shared<RouteIdempotency>();
    out->store = parts.store(route.idempotency->store);
    if (out->store) out->store->longest_ttl = std::max(out->store->longest_ttl, route.idempotency->key_ttl());
    const auto store = std::ranges::find(stores, route.idempotency->store, &config::StoreSettings::name);
    require(store != stores.end(), "a route's store is in the settings");
    out->store_is_shared = config::is_shared(store->kind);
    out->codec = {.compress = out->store_is_shared, .secrets = store->encryption_keys};
    out->main_loop = parts.main_loop;
    if (route.idempotency->moves()) {
        config::RouteSettings before = route;
        before.idempotency->store = std::exchange(before.idempotency->previous_store, {});
        out->previous = route_idempotency(before, stores, parts);
    }

    auto& requests = parts.registry.counter("idempotency_requests_total",
                                            "Requests with an idempotency key, or missing an expected one.",
                                            {"route", "outcome"});
    const auto per_worker = [&](const char* name, const char* help) {
        auto& family = parts.registry.counter(name, help, {"route"});
        std::vector<Counter*> counters(parts.workers);
        for (unsigned w = 0; w < parts.workers; ++w)
            counters[w] = &family.at({route.name}, w);
        return counters;
    };
    out->unmarked = per_worker("idempotency_unmarked_total",
                               "Successful requests on exactly-once routes that committed no mark.");
    out->early_marks = per_worker("idempotency_early_marks_total",
                                  "Requests on exactly-once routes whose mark came before any write.");
    out->executed = per_worker("idempotency_executed_total",
                               "Requests with an idempotency key that the service executed and answered.");
    out->late_responses =
        per_worker("idempotency_late_responses_total",
                   "Responses to requests with an idempotency key that arrived after the client's timeout.");
    if (route.idempotency->lookup && !route.idempotency->moves()) {
        out->lookups_found = per_worker("idempotency_lookups_found_total",
                                        "Blocked retries whose request the lookup found in the service.");
        out->lookups_absent =
            per_worker("idempotency_lookups_absent_total",
                       "Blocked retries that were executed, because their request was absent.");
    }

    out->metrics.resize(parts.workers);
    for (unsigned w = 0; w < parts.workers; ++w)
        out->store_metrics.push_back(idempotency::store_metrics(parts.registry, route.idempotency->store, w));
    for (unsigned w = 0; w < parts.workers; ++w) {
        for (std::size_t i = 1; i < filters::kKeyOutcomes.size(); ++i) {
            out->metrics[w][i] = &requests.at({route.name, filters::kKeyOutcomes[i]}, w);
            out->counted_before[i] += out->metrics[w][i]->value();
        }
    }
    return out;
}

// Returns the entry with the route's name in `snapshot`, or null. `snapshot` may be null.
const RouteEntry* same_route(const config::RouteSettings& route, const Snapshot* snapshot) {
    if (snapshot == nullptr) return nullptr;
    const auto former = snapshot->routes_by_name.find(route.name);
    return former != snapshot->routes_by_name.end() ? former->second : nullptr;
}

std::shared_ptr<TrialCounts> trial_counts_for(const config::RouteSettings& route, const Snapshot* previous) {
    const RouteEntry* const former = same_route(route, previous);
    const bool is_unchanged = former != nullptr && former->settings->idempotency == route.idempotency;
    return is_unchanged ? former->idempotency->trial : std::make_shared<TrialCounts>();
}

std::shared_ptr<filters::RetryFloor> retry_floor(const config::RouteSettings& route,
                                                 const Snapshot* previous) {
    const std::uint32_t per_second = route.retry->budget_min_per_second;
    const RouteEntry* former = same_route(route, previous);
    if (former == nullptr || !former->retry_floor) return std::make_shared<filters::RetryFloor>(per_second);
    former->retry_floor->configure(per_second);
    return former->retry_floor;
}

// The token bucket keeps its state across a reload, as long as its settings are unchanged.
std::shared_ptr<filters::RateLimiter> rate_limiter(const config::RouteSettings& route,
                                                   const Snapshot* previous) {
    if (!route.rate_limit) return {};
    const RouteEntry* former = same_route(route, previous);
    if (former != nullptr && former->settings->rate_limit == route.rate_limit) return former->rate_limiter;
    return std::make_shared<filters::RateLimiter>(*route.rate_limit, uv::random_seed());
}

bool matches_hosts(const config::ListenerSettings& listener, const config::Settings& all) {
    const auto is_host = [](const config::HeaderMatch& field) { return iequals(field.name, "host"); };
    return std::any_of(all.routes.begin(), all.routes.end(), [&](const config::RouteSettings& route) {
        const config::MatchSettings& match = route.match;
        return route.listener == listener.name &&
               (!match.host.empty() || std::any_of(match.headers.begin(), match.headers.end(), is_host));
    });
}

// Returns the keys of each group that guards a route of the listener, unless the group has tls = "off".
std::vector<std::shared_ptr<const tls::KeyRing>> member_key_rings(const config::ListenerSettings& listener,
                                                                  const config::Settings& all,
                                                                  const SnapshotParts& parts) {
    std::vector<std::shared_ptr<const tls::KeyRing>> rings;
    for (const config::LeadershipSettings& group : all.leadership) {
        const bool guards = std::ranges::any_of(all.routes, [&](const config::RouteSettings& route) {
            return route.leader_guard == group.name && route.listener == listener.name;
        });
        if (guards && group.tls != tls::Mode::kOff)
            rings.push_back(parts.leader_states(group.name).front()->accepted_keys);
    }
    return rings;
}

http::ServerLimits limits_of(const config::ListenerSettings& s, const config::Settings& all,
                             const SnapshotParts& parts) {
    http::ServerLimits limits;
    limits.parser.head_bytes_max = s.max_header_bytes.value;
    limits.parser.fields_max = s.max_headers;
    limits.parser.target_bytes_max = s.max_target_bytes.value;
    limits.parser.body_bytes_max = s.max_body_bytes.value;
    limits.header_timeout = s.header_timeout;
    // Browsers and connection pools connect before they have a request, so the first byte gets more time than
    // the request headers do, unless the operator has lowered header_timeout.
    if (s.header_timeout >= config::ListenerSettings().header_timeout)
        limits.first_byte_timeout = std::min<Duration>(s.idle_timeout, std::chrono::seconds(60));
    limits.idle_timeout = s.idle_timeout;
    limits.body_idle_timeout = s.body_idle_timeout_or_default();
    limits.body_rate_min = s.min_body_rate_or_default().value;
    limits.read_rate_min = s.min_read_rate.value;
    limits.pipelined_max = s.max_pipelined;
    limits.pipelined_first = 1;
    limits.half_close = s.half_close;
    limits.http2 = s.http2;
    limits.streams_max = s.max_streams;
    limits.any_grpc_authority = !matches_hosts(s, all);
    limits.tls = {
        .mode = s.tls, .identity = parts.identity, .offer = s.http2 ? tls::Offer::kBoth : tls::Offer::kHttp1};
    limits.tls.resumes = s.tls == tls::Mode::kPublic;
    // A member's key stands in for plain text, and never for a certificate.
    if (tls::accepts_plain_text(s.tls)) limits.tls.key_rings = member_key_rings(s, all, parts);
    return limits;
}

void add_tls_metrics(ListenerEntry& entry, const SnapshotParts& parts) {
    auto& handshakes = parts.registry.counter("tls_handshakes_total", "Client TLS handshakes, by outcome.",
                                              {"listener", "outcome"});
    auto& plain = parts.registry.counter("plaintext_requests_total",
                                         "Requests in plain text on a listener with TLS.", {"listener"});
    entry.handshakes.resize(parts.workers);
    for (unsigned w = 0; w < parts.workers; ++w) {
        entry.plaintext_requests.push_back(&plain.at({entry.settings->name}, w));
        for (std::size_t i = 0; i < tls::kOutcomes.size(); ++i)
            entry.handshakes[w][i] = &handshakes.at({entry.settings->name, tls::kOutcomes[i]}, w);
    }
}

std::vector<ClusterEntry> build_clusters(const std::vector<config::ClusterSettings>& clusters,
                                         const SnapshotParts& parts) {
    std::unordered_map<std::string_view, const ClusterEntry*> previous;
    if (parts.previous != nullptr) {
        for (const ClusterEntry& entry : parts.previous->clusters)
            previous.emplace(entry.settings->name, &entry);
    }
    const auto new_cells = [&] { return std::make_shared<SharedCount::Cells>(parts.workers); };
    std::vector<ClusterEntry> entries;
    for (const config::ClusterSettings& cluster : clusters) {
        const bool pipelined = cluster.pipelining.has_value();
        const ClusterEntry* const former = previous[cluster.name];
        entries.push_back({.settings = &cluster,
                           .metrics = cluster_metrics(parts.registry, parts.workers, cluster.name, pipelined),
                           .health = parts.health(cluster.name),
                           .requests = former != nullptr ? former->requests : new_cells(),
                           .pending = former != nullptr ? former->pending : new_cells()});
        ClusterEntry& entry = entries.back();
        if (former != nullptr) entry.cookie_users = former->cookie_users;
        if (pipelined && !entry.cookie_users) entry.cookie_users = std::make_shared<CookieUsers>();
        if (config::is_local(*entry.settings) && entry.settings->tls == tls::Mode::kOff)
            entry.host_refusal = std::make_shared<HostRefusal>();
    }
    return entries;
}

RouteEntry build_route(const Snapshot& snapshot, const config::RouteSettings& route,
                       const config::ListenerSettings& listener, const SnapshotParts& parts) {
    Registry& registry = parts.registry;
    const unsigned workers = parts.workers;
    RouteEntry entry;
    entry.settings = &route;
    entry.listener = &listener;
    static const filters::Chain chain;  // has no state
    entry.filters = chain.filters_for(route);

    std::vector<std::uint32_t> weights;
    for (const auto& choice : route.clusters) {
        entry.clusters.push_back(snapshot.cluster_indexes.at(choice.name));
        entry.metrics.push_back(route_metrics(registry, workers, listener.name, route.name, choice.name));
        weights.push_back(choice.weight);
    }
    if (route.ranges) {
        auto& requests = registry.counter("range_requests_total",
                                          "Requests with a shard key in the range that begins at `from`.",
                                          {"listener", "route", "from"});
        for (const std::string& start : route.ranges->starts) {
            entry.range_requests.emplace_back();
            for (unsigned w = 0; w < workers; ++w)
                entry.range_requests.back().push_back(&requests.at({listener.name, route.name, start}, w));
        }
    } else if (entry.clusters.size() > 1) {
        entry.pick = std::make_unique<filters::WeightedPick>(weights);
    }
    if (entry.clusters.empty())
        entry.metrics.push_back(route_metrics(registry, workers, listener.name, route.name, ""));

    if (route.retry || route.rate_limit || route.fault)
        entry.policy_metrics = policy_metrics(registry, workers, listener.name, route.name);
    if (route.retry) {
        entry.retry = retry_limits(*route.retry);
        entry.retry_floor = retry_floor(route, parts.previous);
    }
    if (route.idempotency) {
        const std::shared_ptr<RouteIdempotency> keys =
            route_idempotency(route, snapshot.settings.stores, parts);
        if (!keys->lookups_found.empty()) keys->lookup = parts.lookup_proof(route);
        if (!route.enforces_keys()) keys->trial = trial_counts_for(route, parts.previous);
        entry.idempotency = keys;
    }
    if (route.batch) entry.batch = batch_metrics(registry, workers, listener.name, route.name);
    if (route.is_observed()) add_observed_metrics(entry, parts);

    if (const std::string& group = route.leader_guard; !group.empty()) {
        entry.leader_states = parts.leader_states(group);
        for (const config::LeadershipSettings& settings : snapshot.settings.leadership) {
            if (settings.name == group && settings.partition_by) entry.partition_by = &*settings.partition_by;
        }
        entry.guard = guard_metrics(registry, workers, group);
    }
    entry.seed = mix64(parts.seed ^ filters::key_hash(route.name));
    entry.rate_limiter = rate_limiter(route, parts.previous);
    return entry;
}

// Derives the route on which a follower forwards a guarded route's requests to the leader. It omits policies
// such as retries and rate limits, because the leader applies them.
config::RouteSettings forwarding_route(const config::RouteSettings& guarded) {
    config::RouteSettings route;
    route.name = guarded.name + std::string(kLeaderSuffix);
    route.listener = guarded.listener;
    // `hold` limits the wait for a leader, and the default timeout must not cut it short.
    route.default_timeout = Duration(0);
    route.timeout = guarded.timeout;
    route.safe = guarded.safe;
    route.observe_duplicates = false;  // the leader observes duplicates
    route.clusters = {{.name = leader_cluster(guarded.leader_guard), .weight = 1}};
    return route;
}

void add_forwarding_routes(Snapshot& snapshot, ListenerEntry& listener, const SnapshotParts& parts) {
    const std::size_t configured = listener.routes.size();
    // Reserve the space up front, because the routes point to each other and must not be moved.
    listener.routes.reserve(2 * configured);
    for (std::size_t i = 0; i < configured; ++i) {
        RouteEntry& guarded = listener.routes[i];
        if (guarded.settings->leader_guard.empty()) continue;

        const auto& settings = snapshot.forwarding_routes.emplace_back(forwarding_route(*guarded.settings));
        RouteEntry& route =
            listener.routes.emplace_back(build_route(snapshot, settings, *listener.settings, parts));
        route.index = snapshot.route_count() - 1;
        route.forwards = true;
        route.leader_states = guarded.leader_states;
        route.guard = guarded.guard;
        guarded.to_leader = &route;
        auto& known = listener.leader_states;
        if (!contains(known, route.leader_states.front())) known.push_back(route.leader_states.front());
    }
}

bool reads_path(const config::Selector& selector) {
    return selector.kind == config::Selector::Kind::kPath ||
           selector.kind == config::Selector::Kind::kSegment;
}

bool depends_on_path(const Snapshot& snapshot, const RouteEntry& route) {
    const config::RouteSettings& s = *route.settings;
    // The prefix "/" matches every spelling of every path.
    if (!s.match.path.empty() || s.match.path_prefix.size() > 1 || s.rewrite.prefix || s.redirect)
        return true;
    if (s.ranges && reads_path(s.ranges->key)) return true;
    if (route.partition_by != nullptr && reads_path(*route.partition_by)) return true;
    return std::any_of(route.clusters.begin(), route.clusters.end(), [&](std::uint32_t cluster) {
        const auto& key = snapshot.clusters[cluster].settings->hash_key;
        return key && reads_path(*key);
    });
}

PathHandling path_handling(const Snapshot& snapshot, const ListenerEntry& listener) {
    if (const std::optional<bool> normalizes = listener.settings->normalize_path; normalizes.has_value())
        return *normalizes ? PathHandling::kNormalized : PathHandling::kUnchanged;
    const bool depends =
        std::any_of(listener.routes.begin(), listener.routes.end(),
                    [&](const RouteEntry& route) { return depends_on_path(snapshot, route); });
    return depends ? PathHandling::kUnambiguous : PathHandling::kUnchanged;
}

void list_content_routes(ListenerEntry& listener) {
    for (std::size_t i = 0; i < listener.routes.size(); ++i) {
        const auto& keys = listener.routes[i].settings->idempotency;
        if (!keys || !keys->content()) continue;
        const auto identifies_end_users_alike = [&](std::size_t listed) {
            const config::IdempotencySettings& other = *listener.routes[listed].settings->idempotency;
            return other.store == keys->store && other.key_namespace == keys->key_namespace &&
                   other.previous_store == keys->previous_store &&
                   other.previous_namespace == keys->previous_namespace && other.cookies == keys->cookies &&
                   other.scope == keys->scope;
        };
        if (std::ranges::none_of(listener.content_routes, identifies_end_users_alike))
            listener.content_routes.push_back(i);
    }
    for (RouteEntry& route : listener.routes)
        route.invalidates = !listener.content_routes.empty();
}

std::shared_ptr<RecentWarning> dropped_forwarding(const config::ListenerSettings& listener,
                                                  const Snapshot* previous) {
    const ListenerEntry* const former = previous != nullptr ? previous->listener(listener.name) : nullptr;
    const bool same_trust = former != nullptr &&
                            former->settings->trust_forwarded == listener.trust_forwarded &&
                            former->settings->trusted_networks == listener.trusted_networks &&
                            former->settings->pass_forwarded == listener.pass_forwarded &&
                            former->settings->passed_networks == listener.passed_networks;
    return same_trust ? former->dropped_forwarding : std::make_shared<RecentWarning>(kDroppedForwarding);
}

}  // namespace

const ListenerEntry* Snapshot::listener(const std::string& name) const {
    for (const ListenerEntry& entry : listeners) {
        if (entry.settings->name == name) return &entry;
    }
    return nullptr;
}

std::set<std::string> Snapshot::guarded_clusters(const std::string& group) const {
    std::set<std::string> out;
    for (const auto& [route, cluster] : reachable) {
        if (route->leader_guard == group) out.insert(cluster->name);
    }
    return out;
}

std::shared_ptr<const Snapshot> build_snapshot(config::Settings settings, std::uint64_t generation,
                                               const SnapshotParts& parts) {
    Registry& registry = parts.registry;
    const unsigned workers = parts.workers;
    auto snapshot = std::make_shared<Snapshot>();
    snapshot->seed = parts.seed;
    snapshot->generation = generation;
    snapshot->settings = std::move(settings);
    snapshot->reachable = config::reachable_clusters(snapshot->settings);
    for (const config::ReachableCluster& one : snapshot->reachable)
        snapshot->reachable_names.insert(one.cluster->name);
    snapshot->suspended = parts.suspended;

    snapshot->clusters = build_clusters(snapshot->settings.clusters, parts);
    snapshot->leader_clusters = leader_clusters(snapshot->settings);
    for (ClusterEntry& entry : build_clusters(snapshot->leader_clusters, parts))
        snapshot->clusters.push_back(std::move(entry));
    for (std::uint32_t i = 0; i < snapshot->clusters.size(); ++i)
        snapshot->cluster_indexes.emplace(snapshot->clusters[i].settings->name, i);

    snapshot->outcomes =
        parts.previous != nullptr ? parts.previous->outcomes : std::make_shared<OutcomeTable>();
    snapshot->outcomes->trim();
    if (std::ranges::any_of(snapshot->settings.routes, &config::RouteSettings::is_observed)) {
        if (parts.previous != nullptr) snapshot->duplicates = parts.previous->duplicates;
        if (!snapshot->duplicates) snapshot->duplicates = std::make_shared<DuplicateObserver>(parts.seed);
    }

    snapshot->http2 = http2_metrics(registry, workers);
    auto& connections =
        registry.gauge("http_downstream_connections", "Open client connections.", {"listener"});
    for (const auto& listener : snapshot->settings.listeners) {
        ListenerEntry entry;
        entry.settings = &listener;
        entry.limits =
            std::make_shared<const http::ServerLimits>(limits_of(listener, snapshot->settings, parts));
        if (listener.tls != tls::Mode::kOff) add_tls_metrics(entry, parts);
        entry.unrouted = route_metrics(registry, workers, listener.name, "", "");
        for (unsigned w = 0; w < workers; ++w)
            entry.connections.push_back(&connections.at({listener.name}, w));
        for (std::size_t i = 0; i < snapshot->settings.routes.size(); ++i) {
            const auto& route = snapshot->settings.routes[i];
            if (route.listener != listener.name) continue;
            entry.routes.push_back(build_route(*snapshot, route, listener, parts));
            entry.routes.back().index = i;
            entry.batches |= route.batch.has_value();
        }

        entry.paths = path_handling(*snapshot, entry);
        index_routes(entry);
        entry.dropped_forwarding = dropped_forwarding(listener, parts.previous);
        add_forwarding_routes(*snapshot, entry, parts);
        list_content_routes(entry);
        entry.unrouted_outcomes =
            snapshot->outcomes->at({listener.name, std::string(OutcomeTable::kNoRoute)}, workers);
        for (RouteEntry& route : entry.routes)
            route.outcomes = snapshot->outcomes->at({listener.name, route.settings->name}, workers);
        snapshot->listeners.push_back(std::move(entry));
    }
    for (const ListenerEntry& listener : snapshot->listeners) {
        for (const RouteEntry& route : listener.routes)
            snapshot->routes_by_name.emplace(route.settings->name, &route);
    }
    return snapshot;
}

}  // namespace outrider::proxy
