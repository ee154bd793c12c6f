// A snapshot is one configuration in the form that requests need: each listener, route and cluster has an
// entry with its settings, its metrics and its shared state.
//
// The main thread builds a snapshot from validated settings, and all workers share it. It never changes; a
// reload builds a new one. A request keeps the snapshot with which it started.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/http1/server_connection.h"
#include "base/metrics/metrics.h"
#include "config/rules/reachable_clusters.h"
#include "config/rules/route_index.h"
#include "config/settings/settings.h"
#include "filters/filter.h"
#include "filters/idempotency/rules/key_outcome.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/stores/response_codec.h"
#include "filters/idempotency/stores/store.h"
#include "filters/limits/rate_limiter.h"
#include "filters/retry/retry.h"
#include "filters/route_policies.h"
#include "filters/routing/path_choice.h"
#include "filters/routing/weighted_pick.h"
#include "proxy/health/endpoint_address.h"
#include "proxy/snapshot/cookie_users.h"
#include "proxy/snapshot/host_refusal.h"
#include "proxy/snapshot/lookup_proof.h"
#include "proxy/snapshot/recent_warning.h"
#include "proxy/snapshot/shared_count.h"
#include "proxy/snapshot/trial_counts.h"
#include "proxy/snapshot/worker_metrics.h"
#include "proxy/telemetry/duplicates.h"
#include "proxy/telemetry/outcomes.h"

namespace outrider::proxy {

class ClusterHealth;
class LeaderState;

// Holds a route's [route.idempotency] state.
struct RouteIdempotency {
    std::shared_ptr<idempotency::Store> store;
    bool store_is_shared = false;  // Redis or PostgreSQL
    idempotency::ResponseCodec codec;
    std::vector<std::array<Counter*, filters::kKeyOutcomes.size()>> metrics;  // per worker, by outcome
    std::vector<Counter*> executed;                                           // per worker
    std::vector<Counter*> late_responses;                                     // per worker
    std::vector<idempotency::StoreMetrics> store_metrics;                     // per worker
    // These two count, for each worker, the requests that called outrider.mark() too early, or not at all
    // (docs/exactly-once.md).
    std::vector<Counter*> early_marks;
    std::vector<Counter*> unmarked;  // per worker

    // This is null without a lookup, and during a move. The counters are per worker, and exist only with it.
    std::shared_ptr<LookupProof> lookup;
    std::vector<Counter*> lookups_found;
    std::vector<Counter*> lookups_absent;

    // This is null unless the route is on trial, and is kept over reloads that do not change its keys.
    std::shared_ptr<TrialCounts> trial;

    // Describes the route's previous_store, or is null. Only `main_loop` may inspect or resolve a store's
    // keys.
    std::shared_ptr<const RouteIdempotency> previous;
    uv::Loop* main_loop = nullptr;

    // Holds the sums of `metrics` when this snapshot was built. Counters outlive a reload, but an alert about
    // a setting must ignore the earlier requests.
    std::array<std::uint64_t, filters::kKeyOutcomes.size()> counted_before{};

    mutable RecentWarning last_early_mark{kMarkedEarly};
    mutable RecentWarning last_unmarked{kNotMarked};
    mutable RecentWarning keyless{kKeylessRequest};
    mutable RecentWarning ran_without_store{kRanWithoutStore};
    mutable RecentWarning unreadable{kUnreadableResponse};
    mutable RecentWarning other_credentials{kOtherCredentialsRefusal};
    mutable RecentWarning changed_fields{kChangedFieldsRefusal};
    mutable RecentWarning echoed_key{kEchoedKey};

    // Sums `metrics` over the workers.
    std::uint64_t total(filters::KeyOutcome outcome) const {
        std::uint64_t sum = 0;
        for (const auto& worker : metrics)
            sum += worker[static_cast<std::size_t>(outcome)]->value();
        return sum;
    }
};

// Describes one route. A *guarded* route has leader_guard, so only the leader's service serves it. Each
// guarded route has a generated *forwarding* route, ROUTE@leader, which takes a follower's requests to the
// leader.
struct RouteEntry {
    std::size_t index = 0;  // below Snapshot::route_count()
    const config::RouteSettings* settings = nullptr;
    const config::ListenerSettings* listener = nullptr;

    // Holds indexes into Snapshot::clusters, in the order of settings->clusters.
    std::vector<std::uint32_t> clusters;

    // Chooses among `clusters` by weight. It is null with fewer than two clusters, and with [route.ranges].
    std::unique_ptr<filters::WeightedPick> pick;

    // The indexes are [position in `clusters`][worker]. A route without a cluster has one row.
    std::vector<std::vector<RouteMetrics>> metrics;

    std::shared_ptr<RouteOutcomes> outcomes;
    std::vector<std::vector<Counter*>> range_requests;  // [range][worker]; empty without [route.ranges]

    // Has one element for each worker, or none if the route has no retries, limits or injected faults.
    std::vector<PolicyMetrics> policy_metrics;

    filters::FilterSet filters = filters::kAllFilters;
    filters::RetryLimits retry;

    std::shared_ptr<filters::RetryFloor> retry_floor;     // kept over reloads
    std::shared_ptr<const RouteIdempotency> idempotency;  // null without [route.idempotency]
    std::vector<BatchMetrics> batch;                      // per worker; empty without [route.batch]

    // Counts the requests for DuplicateObserver, by [worker][has a key][is an unblocked duplicate]. It is
    // empty unless the route is observed.
    std::vector<std::array<std::array<Counter*, 2>, 2>> observed;

    // A guarded or forwarding route has its group's leader state, or one for each partition.
    std::vector<std::shared_ptr<LeaderState>> leader_states;

    // This is true for a forwarding route. No request matches such a route directly.
    bool forwards = false;

    // This is true if the listener has content_routes. The route then needs a UserWriteLayer.
    bool invalidates = false;

    const RouteEntry* to_leader = nullptr;           // a guarded route's forwarding route
    const config::Selector* partition_by = nullptr;  // null without partitions
    std::vector<GuardMetrics> guard;                 // per worker, with a guard
    std::uint64_t seed = 0;                          // per route and process

    // This is null without a rate limit. It is kept over reloads that do not change its settings.
    std::shared_ptr<filters::RateLimiter> rate_limiter;

    filters::PathRoute path_route;

    // True if the route rejects requests while its store of keys fails. A route that only inherits the store
    // does not count, so that readiness and leadership depend on nothing but what the file asks for.
    bool needs_store() const {
        return settings->enforces_keys() && !settings->inherits_idempotency &&
               !settings->idempotency->content() &&
               settings->idempotency->on_store_error != config::OnStoreError::kForward;
    }
};

// Says how a listener treats the spelling of a request's path.
enum class PathHandling : std::uint8_t {
    // The path is not touched, because normalize_path is false or no decision depends on the path.
    kUnchanged,
    kUnambiguous,  // see filters/routing/path_choice.h
    kNormalized,   // normalize_path = true
};

struct ListenerEntry {
    const config::ListenerSettings* settings = nullptr;
    PathHandling paths = PathHandling::kNormalized;

    // This is true if a route's pattern has a %XX escape. With "/c%2B%2B", even the plain path "/c++" can be
    // read in two ways.
    bool matches_escapes = false;

    // These are true if a route has a guard (routing.h), and if a method override could evade a route.
    bool has_guards = false;
    bool guards_methods = false;

    bool batches = false;  // a route has [route.batch]

    // Holds the indexes of the `routes` with mode = "content". Of several routes that identify an end user in
    // the same way, and share a store and a namespace, only the first is listed.
    std::vector<std::size_t> content_routes;

    // Remembers an untrusted peer that sent forwarding headers. It is kept across reloads that change neither
    // trust_forwarded nor pass_forwarded.
    std::shared_ptr<RecentWarning> dropped_forwarding;

    std::shared_ptr<const http::ServerLimits> limits;

    // The configured routes come first, in file order. The forwarding routes follow, and are not in `index`.
    std::vector<RouteEntry> routes;

    config::RouteIndex index;
    std::vector<std::shared_ptr<LeaderState>> leader_states;  // one for each group

    // These two count the requests that are invalid or match no route. The vector is indexed by worker.
    std::vector<RouteMetrics> unrouted;
    std::shared_ptr<RouteOutcomes> unrouted_outcomes;

    // These are per worker, and empty without TLS.
    std::vector<std::array<Counter*, tls::kOutcomes.size()>> handshakes;
    std::vector<Counter*> plaintext_requests;

    std::vector<Gauge*> connections;  // per worker
};

struct ClusterEntry {
    const config::ClusterSettings* settings = nullptr;
    std::vector<ClusterMetrics> metrics;  // per worker
    std::shared_ptr<ClusterHealth> health;

    // These count for max_requests and max_pending, and are kept over reloads. The gauges cannot serve,
    // because clusters beyond the registry's bound on label values share one gauge.
    std::shared_ptr<SharedCount::Cells> requests;
    std::shared_ptr<SharedCount::Cells> pending;

    // This is null until the cluster is first configured for pipelining, and is then kept over reloads.
    std::shared_ptr<CookieUsers> cookie_users{};

    // This is null unless the cluster is local and uses plain text. A reload starts it afresh.
    std::shared_ptr<HostRefusal> host_refusal{};
};

struct Snapshot {
    std::uint64_t generation = 0;  // grows with each snapshot
    config::Settings settings;

    // These two list the clusters that a request can reach through some route.
    std::vector<config::ReachableCluster> reachable;
    std::set<std::string> reachable_names;

    // These settings are generated for forwarding to leaders. They are not part of `settings`.
    std::deque<config::RouteSettings> forwarding_routes;
    std::vector<config::ClusterSettings> leader_clusters;

    std::vector<ListenerEntry> listeners;
    std::unordered_map<std::string_view, const RouteEntry*> routes_by_name;
    std::vector<ClusterEntry> clusters;
    std::unordered_map<std::string_view, std::uint32_t> cluster_indexes;  // by name
    std::vector<Http2Metrics> http2;                                      // per worker
    std::shared_ptr<OutcomeTable> outcomes;                               // shared by all snapshots

    // This is null unless a route is observed, and is kept over reloads.
    std::shared_ptr<DuplicateObserver> duplicates;

    std::uint64_t seed = 0;  // random for each process

    // This is true if the sidecar cannot serve its service's rolled-out version. Each request then gets 503.
    bool suspended = false;

    std::size_t route_count() const { return settings.routes.size() + forwarding_routes.size(); }

    // Returns null if no listener has this name.
    const ListenerEntry* listener(const std::string& name) const;

    // Returns the names of the clusters that the group's guarded routes can reach.
    std::set<std::string> guarded_clusters(const std::string& group) const;
};

// Gives build_snapshot() the parts of the process that outlive a configuration.
struct SnapshotParts {
    Registry& registry;
    unsigned workers;
    std::function<std::shared_ptr<ClusterHealth>(const std::string& cluster)> health;
    std::function<std::shared_ptr<idempotency::Store>(const std::string& store)> store;
    std::function<std::vector<std::shared_ptr<LeaderState>>(const std::string& group)> leader_states;
    std::uint64_t seed;  // random for each process

    // The new snapshot takes over this snapshot's limiters and counts. The pointer is null at the start.
    const Snapshot* previous;

    std::shared_ptr<const tls::Identity> identity{};
    bool suspended = false;
    uv::Loop* main_loop = nullptr;  // needed for a previous_store
    std::function<std::shared_ptr<LookupProof>(const config::RouteSettings& route)> lookup_proof{};
};

// Builds a snapshot, and registers its metrics. It cannot fail, but `settings` must have passed
// config::parse(), and their stores must be open.
std::shared_ptr<const Snapshot> build_snapshot(config::Settings settings, std::uint64_t generation,
                                               const SnapshotParts& parts);

}  // namespace outrider::proxy
