// One configuration, ready to serve: immutable, shared by every worker, swapped as a whole between requests.
//
// The main thread builds it from validated settings. An exchange that began under an older snapshot ends
// under that snapshot.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/http1/server_connection.h"
#include "base/metrics/metrics.h"
#include "config/rules/reachable_clusters.h"
#include "config/settings/settings.h"
#include "filters/filter.h"
#include "filters/idempotency/response_codec.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/store.h"
#include "filters/key_outcome.h"
#include "filters/limits/rate_limiter.h"
#include "filters/retry/retry.h"
#include "filters/route_policies.h"
#include "filters/routing/path_choice.h"
#include "filters/routing/route_index.h"
#include "filters/routing/weighted_pick.h"
#include "proxy/health/endpoint_address.h"
#include "proxy/snapshot/cookie_users.h"
#include "proxy/snapshot/recent_warning.h"
#include "proxy/snapshot/shared_count.h"
#include "proxy/telemetry/outcomes.h"
#include "proxy/telemetry/repeats.h"

namespace outrider::proxy {

class ClusterHealth;
class LeaderState;

// The counters of one worker for a (listener, route, cluster).
struct RouteMetrics {
    StatusCounters* requests = nullptr;
    Histogram* duration = nullptr;
    GrpcCounters* grpc = nullptr;
};
// The counters of a cluster with [cluster.channel] mode = "pipelined"; all null otherwise.
struct PipelineMetrics {
    Gauge* depth = nullptr;       // pipelined requests in flight
    Counter* requests = nullptr;  // pipelined requests in total
    Counter* stalls = nullptr;
    Counter* fallbacks = nullptr;
    Counter* replays = nullptr;
    Counter* returned = nullptr;  // outcome="returned"
};
struct ClusterMetrics {
    Counter* success = nullptr;  // complete response, any status
    Counter* connect_failed = nullptr;
    Counter* connect_timeout = nullptr;
    Counter* reset = nullptr;
    Counter* incomplete = nullptr;
    Counter* protocol_error = nullptr;
    Counter* timeout = nullptr;
    Counter* canceled = nullptr;  // client gone, or route timeout
    // Counts unused responses: the request was retried, or another attempt was faster.
    Counter* discarded = nullptr;
    Gauge* connections = nullptr;
    Gauge* in_flight = nullptr;
    Gauge* pending = nullptr;              // awaiting an endpoint or connection
    Counter* held = nullptr;               // requests that had to wait
    Counter* overflow_requests = nullptr;  // refused: max_requests
    Counter* overflow_pending = nullptr;   // refused: max_pending
    Counter* refused = nullptr;            // HTTP/2 says "not processed"
    Counter* misdirected = nullptr;        // refused by another service
    PipelineMetrics pipeline;
};

// The counters of one worker for a route's policies.
struct PolicyMetrics {
    Counter* retries = nullptr;
    Counter* budget_exhausted = nullptr;
    Counter* rate_limited = nullptr;
    Counter* shed = nullptr;
    Counter* fault_delays = nullptr;
    Counter* fault_aborts = nullptr;
    // These two are null without [route.concurrency].
    Gauge* concurrency_limit = nullptr;
    Gauge* concurrency_in_flight = nullptr;
};

// Holds a route's adaptive limit, as of each worker's last request.
struct ConcurrencyView {
    explicit ConcurrencyView(unsigned workers) : limit(workers), in_flight(workers) {}
    std::vector<Gauge> limit;
    std::vector<Gauge> in_flight;
};

// Holds a route's [route.idempotency] state.
struct RouteIdempotency {
    idempotency::IdempotencyPolicy policy;
    idempotency::IdempotencyPolicy content_policy;  // see IdempotencyKey::from_content
    std::shared_ptr<idempotency::Store> store;
    bool store_is_shared = false;
    idempotency::ResponseCodec codec;
    std::vector<std::array<Counter*, filters::kKeyOutcomes.size()>> metrics;  // per worker, by outcome
    std::vector<Counter*> late_responses;                                     // per worker
    std::vector<idempotency::StoreMetrics> store_metrics;                     // per worker
    std::vector<Counter*> early_marks;                                        // per worker
    std::vector<Counter*> unmarked;                                           // per worker
    // Counters outlive a reload, but an alert about a setting must ignore the requests before that setting.
    std::array<std::uint64_t, filters::kKeyOutcomes.size()> counted_before{};
    mutable RecentWarning keyless{kKeylessRequest};
    mutable RecentWarning unreadable{kUnreadableResponse};
};

// The counters of one worker for [route.batch].
struct BatchMetrics {
    SizeHistogram* size = nullptr;  // requests in a call
    Gauge* waiting = nullptr;       // requests waiting for a call
    std::array<Counter*, std::size(policy::kBatchOutcomes)> outcomes{};
};

// The counters of a guarded route, of one worker.
struct GuardMetrics {
    Counter* passed = nullptr;
    Counter* follower = nullptr;
    Counter* forwarded = nullptr;
    Counter* no_leader = nullptr;
    Counter* lost = nullptr;
};

struct RouteEntry {
    std::size_t index = 0;  // among all routes
    const config::RouteSettings* settings = nullptr;
    const config::ListenerSettings* listener = nullptr;
    // These index Snapshot::clusters, in the order of settings->clusters.
    std::vector<std::uint32_t> clusters;
    std::unique_ptr<policy::WeightedPick> pick;  // when there are several
    // Indexed by [choice][worker]. A route without a cluster has one choice.
    std::vector<std::vector<RouteMetrics>> metrics;
    std::shared_ptr<RouteOutcomes> outcomes;
    std::vector<std::vector<Counter*>> range_requests;  // [range][worker]; empty without [route.ranges]
    std::vector<PolicyMetrics> policy_metrics;          // per worker, with policies
    filters::FilterSet filters = filters::kAllFilters;
    policy::RetryLimits retry;
    // Null without [route.concurrency]. It is kept over reloads.
    std::shared_ptr<ConcurrencyView> concurrency;
    std::shared_ptr<filters::RetryFloor> retry_floor;     // kept over reloads
    std::shared_ptr<const RouteIdempotency> idempotency;  // null without
    std::vector<BatchMetrics> batch;                      // per worker; empty without [route.batch]
    // Indexed by [worker][has a key][is a repeat]. It is empty unless the route is observed.
    std::vector<std::array<std::array<Counter*, 2>, 2>> observed;
    // A guarded or forwarding route has its group's leader state, or one for each partition.
    std::vector<std::shared_ptr<LeaderState>> leader_states;
    // A forwarding route, ROUTE@leader, counts and logs the forwarded requests of ROUTE. It matches nothing.
    bool forwards = false;
    bool overtakes = false;                          // its listener has content_routes
    const RouteEntry* to_leader = nullptr;           // a guarded route's forwarding route
    const config::Selector* partition_by = nullptr;  // null without partitions
    std::vector<GuardMetrics> guard;                 // per worker, with a guard
    std::uint64_t seed = 0;                          // per route and process
    // It is kept over reloads that do not change its settings.
    std::shared_ptr<filters::RateLimiter> rate_limiter;
    policy::PathRoute path_route;
};

enum class PathHandling : std::uint8_t {
    kUnchanged,    // normalize_path = false, or nothing depends on the path
    kUnambiguous,  // see filters/routing/path_choice.h
    kNormalized,   // normalize_path = true
};

struct ListenerEntry {
    const config::ListenerSettings* settings = nullptr;
    PathHandling paths = PathHandling::kNormalized;
    // If a route matches "/c%2B%2B", even a plain path such as "/c++" has a second reading.
    bool matches_escapes = false;
    bool batches = false;  // a route has [route.batch]
    // These index the `routes` in content mode. Of those that keep the same people, only the first is listed.
    std::vector<std::size_t> content_routes;
    // It is kept over reloads that change neither trust_forwarded nor pass_forwarded.
    std::shared_ptr<RecentWarning> dropped_forwarding;
    std::shared_ptr<const http::ServerLimits> limits;
    std::vector<RouteEntry> routes;                           // in file order, then forwarding
    policy::RouteIndex index;                                 // of `routes`, without forwarding
    std::vector<std::shared_ptr<LeaderState>> leader_states;  // one for each group
    std::vector<RouteMetrics> unrouted;                       // per worker: unmatched or invalid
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
    // It is null until the cluster first pipelines, and is then kept over reloads.
    std::shared_ptr<CookieUsers> cookie_users{};
};

struct Http2Metrics {
    Gauge* streams = nullptr;
    std::vector<Counter*> violations;  // by kind
};

struct Snapshot {
    std::uint64_t generation = 0;
    config::Settings settings;
    std::vector<config::ReachableCluster> reachable;
    std::set<std::string> reachable_names;  // of those clusters
    // The entries for forwarding to leaders point to these, which are no part of the configuration.
    std::deque<config::RouteSettings> forwarding_routes;
    std::vector<config::ClusterSettings> leader_clusters;
    std::vector<ListenerEntry> listeners;
    std::vector<ClusterEntry> clusters;
    std::vector<Http2Metrics> http2;         // per worker
    std::shared_ptr<OutcomeTable> outcomes;  // shared by all snapshots
    // It is null unless a route is observed, and is kept over reloads.
    std::shared_ptr<RepeatObserver> repeats;
    std::uint64_t seed = 0;  // the process's
    // The sidecar cannot serve its service's version, so it uses no route and responds 503.
    bool suspended = false;

    std::size_t route_count() const { return settings.routes.size() + forwarding_routes.size(); }
    const ListenerEntry* listener(const std::string& name) const;
    // Names the clusters that the group's guarded routes can reach.
    std::set<std::string> guarded_clusters(const std::string& group) const;
};

struct SnapshotParts {
    Registry& registry;
    unsigned workers;
    std::function<std::shared_ptr<ClusterHealth>(const std::string& cluster)> health;
    std::function<std::shared_ptr<idempotency::Store>(const std::string& store)> store;
    std::function<std::vector<std::shared_ptr<LeaderState>>(const std::string& group)> leader_states;
    std::uint64_t seed;        // the process's
    const Snapshot* previous;  // carries limiters over; nullable
    std::shared_ptr<const tls::Identity> identity{};
    bool suspended = false;
};
// The settings must have come out of config::parse() without an error.
std::shared_ptr<const Snapshot> build_snapshot(config::Settings settings, std::uint64_t generation,
                                               const SnapshotParts& parts);

}  // namespace outrider::proxy
