// Declares the metrics that a snapshot gives each worker. Each struct points to one worker's own cells in the
// Registry, so a request updates a metric without a lookup or a lock. The Registry owns the cells.
// docs/metrics.md describes each metric.
#pragma once

#include <array>
#include <string>
#include <vector>

#include "base/metrics/metrics.h"
#include "filters/batch_outcome.h"
#include "proxy/snapshot/recent_warning.h"

namespace outrider::proxy {

// Counts the requests of one listener, route and cluster.
struct RouteMetrics {
    StatusCounters* requests = nullptr;
    Histogram* duration = nullptr;
    GrpcCounters* grpc = nullptr;
};

// These pointers are null unless the cluster has [cluster.pipelining].
struct PipelineMetrics {
    Gauge* depth = nullptr;       // pipelined requests in flight
    Counter* requests = nullptr;  // pipelined requests in total
    Counter* stalls = nullptr;
    Counter* fallbacks = nullptr;
    Counter* replays = nullptr;
    Counter* returned = nullptr;  // attempts with outcome="returned"
};

// Counts one cluster's attempts by their outcome, and measures its load.
struct ClusterMetrics {
    Counter* success = nullptr;  // complete response, any status
    Counter* connect_failed = nullptr;
    Counter* connect_timeout = nullptr;
    Counter* reset = nullptr;
    Counter* incomplete = nullptr;
    Counter* protocol_error = nullptr;
    Counter* timeout = nullptr;
    Counter* canceled = nullptr;  // client gone, or route timeout

    // Counts the responses that were not used, because the request was retried.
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

// Counts what a route's retries, limits and injected faults have done.
struct PolicyMetrics {
    Counter* retries = nullptr;
    Counter* budget_exhausted = nullptr;
    Counter* rate_limited = nullptr;
    Counter* fault_delays = nullptr;
    Counter* fault_aborts = nullptr;
};

// Measures a route with [route.batch].
struct BatchMetrics {
    SizeHistogram* size = nullptr;  // requests in a call
    Gauge* waiting = nullptr;       // requests waiting for a call
    std::array<Counter*, std::size(filters::kBatchOutcomes)> outcomes{};

    // These two measure the calls that got a whole response.
    Histogram* lone_duration = nullptr;
    Histogram* shared_duration = nullptr;

    std::shared_ptr<RecentWarning> backlog{};  // shared by all workers
};

// Counts the requests of a group's routes with leader_guard.
struct GuardMetrics {
    Counter* passed = nullptr;     // served locally, as the leader
    Counter* follower = nullptr;   // served locally, as a follower
    Counter* forwarded = nullptr;  // sent to the leader's sidecar
    Counter* no_leader = nullptr;  // refused: no member leads
    Counter* lost = nullptr;       // aborted: leadership was lost
};

struct Http2Metrics {
    Gauge* streams = nullptr;
    std::vector<Counter*> violations;  // by kind
};

// These functions register the metrics, with the given names as labels, and return one struct for each
// worker. The same labels give the same cells again, so the counts continue over a reload.
std::vector<RouteMetrics> route_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                        const std::string& route, const std::string& cluster);
std::vector<Http2Metrics> http2_metrics(Registry& registry, unsigned workers);
std::vector<ClusterMetrics> cluster_metrics(Registry& registry, unsigned workers, const std::string& cluster,
                                            bool pipelined);
std::vector<PolicyMetrics> policy_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                          const std::string& route);
std::vector<BatchMetrics> batch_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                        const std::string& route);
std::vector<GuardMetrics> guard_metrics(Registry& registry, unsigned workers, const std::string& group);

}  // namespace outrider::proxy
