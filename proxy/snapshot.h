// One configuration, ready to serve: immutable, shared by every worker, swapped as a whole between requests.
//
// Built on the main thread from validated settings; exchanges that began under an older snapshot end under it.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/http1/server_connection.h"
#include "base/metrics.h"
#include "base/uv/tcp_stream.h"
#include "config/settings.h"
#include "filters/filter.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/store.h"
#include "filters/key_outcome.h"
#include "filters/policy/retry.h"
#include "filters/policy/weighted_pick.h"
#include "filters/rate_limiter.h"
#include "filters/route_policies.h"

namespace outrider::proxy {

class ClusterHealth;
class EndpointHealth;
class Gate;

// The counters of one worker for a (listener, route, cluster).
struct RouteCells {
    StatusCounters* requests = nullptr;
    Histogram* duration = nullptr;
    GrpcCounters* grpc = nullptr;
};
// The counters of a cluster with [cluster.channel] mode = "pipelined"; all null otherwise.
struct PipelineCells {
    Gauge* depth = nullptr;       // requests that ride now
    Counter* requests = nullptr;  // those that have ridden
    Counter* stalls = nullptr;
    Counter* fallbacks = nullptr;
    Counter* replays = nullptr;
    Counter* returned = nullptr;  // outcome="returned"
};
struct ClusterCells {
    Counter* success = nullptr;  // outcome="success": a whole response, whatever its status
    Counter* connect_failed = nullptr;
    Counter* connect_timeout = nullptr;
    Counter* reset = nullptr;
    Counter* incomplete = nullptr;
    Counter* protocol_error = nullptr;
    Counter* timeout = nullptr;
    Counter* canceled = nullptr;  // the client went away, or the route's time was over
    Counter* discarded =
        nullptr;  // its answer was not used: the request was repeated, or another attempt was quicker
    Gauge* connections = nullptr;
    Gauge* in_flight = nullptr;
    Gauge* pending = nullptr;              // requests that wait for an endpoint or a connection
    Counter* held = nullptr;               // requests that had to wait
    Counter* overflow_requests = nullptr;  // refused: max_requests
    Counter* overflow_pending = nullptr;   // refused: max_pending
    Counter* refused = nullptr;            // outcome="refused": HTTP/2 says "not processed"
    PipelineCells pipeline;
};

// The counters of one worker for a route's policies.
struct PolicyCells {
    Counter* retries = nullptr;
    Counter* budget_exhausted = nullptr;
    Counter* hedges = nullptr;
    Counter* hedges_won = nullptr;
    Counter* rate_limited = nullptr;
    Counter* shed = nullptr;
    Counter* fault_delays = nullptr;
    Counter* fault_aborts = nullptr;
    Gauge* concurrency_limit = nullptr;  // null without [route.concurrency], as the next
    Gauge* concurrency_in_flight = nullptr;
};

// The adaptive limit of a route, as each worker's last request left it.
struct ConcurrencyView {
    explicit ConcurrencyView(unsigned workers) : limit(workers), in_flight(workers) {}
    std::vector<Gauge> limit;
    std::vector<Gauge> in_flight;
};

// How long the route waits before it hedges, as each worker did last.
struct HedgeView {
    explicit HedgeView(unsigned workers) : wait_us(workers), fallback(workers) {}
    std::vector<Gauge> wait_us;   // 0: not yet
    std::vector<Gauge> fallback;  // 1: for want of recent latencies it was hedge.fallback
};

// [route.idempotency] of a route.
struct RouteIdempotency {
    idempotency::IdempotencyPolicy policy;
    std::shared_ptr<idempotency::Store> store;
    std::vector<std::array<Counter*, filters::kKeyOutcomes.size()>> cells;  // per worker, by outcome
    std::vector<idempotency::StoreCells> store_cells;                       // per worker
};

// The counters of one worker for [route.batch].
struct BatchCells {
    SizeHistogram* size = nullptr;  // requests in a call
    Gauge* waiting = nullptr;       // requests that wait for a call
};

// The counters of a guarded route, of one worker.
struct GuardCells {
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
    std::vector<std::uint32_t>
        clusters;  // indices into Snapshot::clusters, in the order of settings->clusters
    std::unique_ptr<policy::WeightedPick> pick;  // when there are several
    std::vector<std::vector<RouteCells>> cells;  // [choice][worker]; one choice for routes without a cluster
    std::vector<std::vector<Counter*>> range_requests;  // [range][worker]; empty without [route.ranges]
    std::optional<std::uint32_t> mirror;
    std::vector<Counter*> mirror_lost;      // per worker; empty without a mirror
    std::vector<PolicyCells> policy_cells;  // per worker; empty for a route without policies
    filters::FilterSet filters = filters::kAllFilters;
    policy::RetryLimits retry;
    std::shared_ptr<HedgeView> hedge;                  // null without [route.hedge]
    std::shared_ptr<ConcurrencyView> concurrency;      // null without [route.concurrency]; kept over reloads
    std::shared_ptr<filters::RetryFloor> retry_floor;  // kept over reloads
    std::shared_ptr<const RouteIdempotency> idempotency;  // null without
    std::vector<Counter*> collapsed;                      // per worker; empty without [route.collapse]
    std::vector<BatchCells> batch;                        // per worker; empty without [route.batch]
    // Of a guarded route, and of one that forwards: the group's gate, or one for each of its partitions.
    std::vector<std::shared_ptr<Gate>> gates;
    const RouteEntry* to_leader = nullptr;               // of a guarded route: the one that forwards
    const config::HashKey* partition_by = nullptr;       // names the partition of a request; null without
    std::vector<GuardCells> guard;                       // per worker; empty without a gate
    std::uint64_t seed = 0;                              // of this route in this process
    std::shared_ptr<filters::RateLimiter> rate_limiter;  // kept over reloads that do not change its settings
};

struct ListenerEntry {
    const config::ListenerSettings* settings = nullptr;
    std::shared_ptr<const http::ServerLimits> limits;
    std::vector<RouteEntry> routes;            // in file order
    std::vector<std::shared_ptr<Gate>> gates;  // one of each group that its routes have
    std::vector<RouteCells> unrouted;          // per worker: no route matched, or no valid request
    // These are per worker, and empty without TLS.
    std::vector<std::array<Counter*, tls::kOutcomes.size()>> handshakes;
    std::vector<Counter*> plaintext_requests;
    std::vector<Gauge*> connections;  // per worker
};

struct ClusterEntry {
    const config::ClusterSettings* settings = nullptr;
    std::vector<ClusterCells> cells;  // per worker
    std::shared_ptr<ClusterHealth> health;
};

struct Http2Cells {
    Gauge* streams = nullptr;
    std::vector<Counter*> trouble;  // by http2::Trouble
};

struct Snapshot {
    std::uint64_t generation = 0;
    config::Settings settings;
    std::vector<ListenerEntry> listeners;
    std::vector<ClusterEntry> clusters;
    std::vector<Http2Cells> http2;  // per worker

    const ListenerEntry* listener(const std::string& name) const;
};

struct SnapshotParts {
    Registry& metrics;
    unsigned workers;
    std::function<std::shared_ptr<ClusterHealth>(const std::string& cluster)> health;
    std::function<std::shared_ptr<idempotency::Store>(const std::string& store)> store;
    std::function<std::vector<std::shared_ptr<Gate>>(const std::string& group)> gates;
    std::uint64_t seed;        // the process's
    const Snapshot* previous;  // whose rate limiters go on; may be null
    std::shared_ptr<const tls::Identity> identity{};
};
// The settings must have come out of config::parse() without an error.
std::shared_ptr<const Snapshot> build_snapshot(config::Settings settings, std::uint64_t generation,
                                               const SnapshotParts& parts);

// An address that can be connected to, with the identity the balancers hash.
struct EndpointAddress {
    std::string id;  // "ip:port"
    std::uint32_t weight = 1;
    uv::SocketAddress address;
    std::shared_ptr<EndpointHealth> health;  // null until HealthChecker::attach()
    std::uint16_t priority = 0;              // used while no endpoint with a lower number is usable
    std::string host{};                      // as the settings name it
    tls::Options tls{};                      // for every connection to it
};
using EndpointSet = std::shared_ptr<const std::vector<EndpointAddress>>;

}  // namespace outrider::proxy
