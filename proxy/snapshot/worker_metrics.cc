#include "proxy/snapshot/worker_metrics.h"

#include <string_view>

#include "base/http2/session.h"

namespace outrider::proxy {

namespace {

PipelineMetrics pipeline_metrics(Registry& registry, unsigned worker, const std::string& cluster) {
    auto& attempts = registry.counter(
        "upstream_attempts_total", "Attempts on an upstream endpoint, by outcome.", {"cluster", "outcome"});
    auto& depth =
        registry.gauge("pipeline_depth", "Requests in flight on pipelined connections.", {"cluster"});
    auto& requests =
        registry.counter("pipeline_requests_total", "Requests sent on a pipelined connection.", {"cluster"});
    auto& stalls = registry.counter(
        "pipeline_stalls_total",
        "Responses at the head of a pipelined connection that took longer than stall_timeout.", {"cluster"});
    auto& fallbacks = registry.counter(
        "pipeline_fallbacks_total",
        "Times that an endpoint fell back to pooled connections because pipelining failed or was slower.",
        {"cluster"});
    auto& replays = registry.counter(
        "pipeline_resends_total",
        "Requests resent because their pipelined connection ended before the response.", {"cluster"});
    return {.depth = &depth.at({cluster}, worker),
            .requests = &requests.at({cluster}, worker),
            .stalls = &stalls.at({cluster}, worker),
            .fallbacks = &fallbacks.at({cluster}, worker),
            .replays = &replays.at({cluster}, worker),
            .returned = &attempts.at({cluster, "returned"}, worker)};
}

}  // namespace

std::vector<RouteMetrics> route_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                        const std::string& route, const std::string& cluster) {
    auto& requests = registry.status_counters("http_requests_total", "Requests completed, by status.",
                                              {"listener", "route", "cluster"});
    auto& duration = registry.histogram("http_request_duration_seconds",
                                        "Time from the request headers to the last response byte, or to the "
                                        "response headers of a tunnel or event stream.",
                                        {"listener", "route", "cluster"});
    auto& calls = registry.grpc_counters("grpc_requests_total",
                                         "gRPC calls, by the status returned to the client.", {"route"});
    std::vector<RouteMetrics> metrics;
    for (unsigned w = 0; w < workers; ++w) {
        metrics.push_back({.requests = &requests.at({listener, route, cluster}, w),
                           .duration = &duration.at({listener, route, cluster}, w),
                           .grpc = &calls.at({route}, w)});
    }
    return metrics;
}

std::vector<Http2Metrics> http2_metrics(Registry& registry, unsigned workers) {
    auto& streams = registry.gauge("http2_streams", "Open HTTP/2 client streams.", {});
    auto& violations = registry.counter(
        "http2_violations_total",
        "Times that an HTTP/2 client violated the protocol or reached a limit, by kind.", {"kind"});
    std::vector<Http2Metrics> metrics(workers);
    for (unsigned w = 0; w < workers; ++w) {
        metrics[w].streams = &streams.at({}, w);
        for (std::size_t kind = 0; kind < http2::kViolationKinds; ++kind)
            metrics[w].violations.push_back(
                &violations.at({http2::violation_name(static_cast<http2::Violation>(kind))}, w));
    }
    return metrics;
}

std::vector<ClusterMetrics> cluster_metrics(Registry& registry, unsigned workers, const std::string& cluster,
                                            bool pipelined) {
    auto& attempts = registry.counter(
        "upstream_attempts_total", "Attempts on an upstream endpoint, by outcome.", {"cluster", "outcome"});
    auto& connections = registry.gauge("upstream_connections", "Open upstream connections.", {"cluster"});
    auto& in_flight =
        registry.gauge("upstream_in_flight", "Attempts whose response has not finished.", {"cluster"});
    auto& pending =
        registry.gauge("upstream_pending", "Requests waiting for an endpoint or a connection.", {"cluster"});
    auto& held = registry.counter("upstream_held_total",
                                  "Requests that had to wait for an endpoint or a connection.", {"cluster"});
    auto& overflow = registry.counter(
        "upstream_overflow_total", "Requests rejected by a cluster limit, by limit.", {"cluster", "limit"});
    std::vector<ClusterMetrics> metrics;
    for (unsigned w = 0; w < workers; ++w) {
        const auto outcome = [&](std::string_view name) { return &attempts.at({cluster, name}, w); };
        metrics.push_back({.success = outcome("success"),
                           .connect_failed = outcome("connect_failed"),
                           .connect_timeout = outcome("connect_timeout"),
                           .reset = outcome("reset"),
                           .incomplete = outcome("incomplete"),
                           .protocol_error = outcome("protocol_error"),
                           .timeout = outcome("timeout"),
                           .canceled = outcome("canceled"),
                           .discarded = outcome("discarded"),
                           .connections = &connections.at({cluster}, w),
                           .in_flight = &in_flight.at({cluster}, w),
                           .pending = &pending.at({cluster}, w),
                           .held = &held.at({cluster}, w),
                           .overflow_requests = &overflow.at({cluster, "requests"}, w),
                           .overflow_pending = &overflow.at({cluster, "pending"}, w),
                           .refused = outcome("refused"),
                           .misdirected = outcome("misdirected"),
                           .pipeline = {}});
        if (pipelined) metrics.back().pipeline = pipeline_metrics(registry, w, cluster);
    }
    return metrics;
}

std::vector<PolicyMetrics> policy_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                          const std::string& route) {
    const LabelNames labels = {"listener", "route"};
    auto& retries = registry.counter("retries_total", "Retries after a failure.", labels);
    auto& exhausted = registry.counter("retry_budget_exhausted_total",
                                       "Retries skipped because the retry budget was exhausted.", labels);
    auto& limited = registry.counter("rate_limited_total", "Requests rejected by the rate limit.", labels);
    auto& faults =
        registry.counter("faults_injected_total", "Faults injected, by kind.", {"listener", "route", "kind"});
    std::vector<PolicyMetrics> metrics;
    for (unsigned w = 0; w < workers; ++w) {
        metrics.push_back({.retries = &retries.at({listener, route}, w),
                           .budget_exhausted = &exhausted.at({listener, route}, w),
                           .rate_limited = &limited.at({listener, route}, w),
                           .fault_delays = &faults.at({listener, route, "delay"}, w),
                           .fault_aborts = &faults.at({listener, route, "abort"}, w)});
    }
    return metrics;
}

std::vector<BatchMetrics> batch_metrics(Registry& registry, unsigned workers, const std::string& listener,
                                        const std::string& route) {
    auto& size = registry.size_histogram("batch_size", "Requests in an upstream call of a batch route.",
                                         {"listener", "route"});
    auto& waiting =
        registry.gauge("batch_waiting", "Requests waiting for a batched call.", {"listener", "route"});
    auto& outcomes = registry.counter("batch_requests_total",
                                      "Requests that were batched, or the reason they were sent alone.",
                                      {"listener", "route", "outcome"});
    auto& duration =
        registry.histogram("batch_call_duration_seconds",
                           "Duration of a batch route's upstream calls, with one request or several.",
                           {"listener", "route", "kind"});
    const auto backlog = std::make_shared<RecentWarning>(kBatchBacklog);
    std::vector<BatchMetrics> metrics(workers);
    for (unsigned w = 0; w < workers; ++w) {
        metrics[w].size = &size.at({listener, route}, w);
        metrics[w].waiting = &waiting.at({listener, route}, w);
        metrics[w].lone_duration = &duration.at({listener, route, "lone"}, w);
        metrics[w].shared_duration = &duration.at({listener, route, "shared"}, w);
        metrics[w].backlog = backlog;
        for (std::size_t i = 0; i < metrics[w].outcomes.size(); ++i)
            metrics[w].outcomes[i] =
                &outcomes.at({listener, route, std::string(filters::kBatchOutcomes[i].label)}, w);
    }
    return metrics;
}

std::vector<GuardMetrics> guard_metrics(Registry& registry, unsigned workers, const std::string& group) {
    auto& requests = registry.counter(
        "guarded_requests_total", "Requests on routes with leader_guard, by outcome.", {"group", "outcome"});
    std::vector<GuardMetrics> metrics(workers);
    for (unsigned w = 0; w < workers; ++w) {
        metrics[w] = {.passed = &requests.at({group, "passed"}, w),
                      .follower = &requests.at({group, "follower"}, w),
                      .forwarded = &requests.at({group, "forwarded"}, w),
                      .no_leader = &requests.at({group, "no_leader"}, w),
                      .lost = &requests.at({group, "lost"}, w)};
    }
    return metrics;
}

}  // namespace outrider::proxy
