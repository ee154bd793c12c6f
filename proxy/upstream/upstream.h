// One worker's view of a cluster. It admits requests within [cluster.limits], and joins the parts that do the
// work:
//   * EndpointPicker chooses the endpoint
//   * PendingQueue holds the requests that find no endpoint or no connection
//   * Http1Pool, PipelinePool and Http2Pool provide the connections, from common slots (PoolContext)
//
// Invariants:
//   * each begin() is followed by one end()
//   * max_requests holds for all workers together (SharedCount)
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "proxy/snapshot/shared_count.h"
#include "proxy/upstream/endpoint_picker.h"
#include "proxy/upstream/http1_pool.h"
#include "proxy/upstream/http2_pool.h"
#include "proxy/upstream/pending_queue.h"
#include "proxy/upstream/pipeline_pool.h"

namespace outrider::proxy {

enum class Admission : std::uint8_t {
    kYes,
    kNoEndpoint,       // none is usable
    kConnectionsBusy,  // the worker's max_connections are used
    kRequestsBusy,     // max_requests are in flight
};

// Says what `outrider pause` does to a cluster's requests.
enum class ClusterPause : std::uint8_t { kNone, kHoldingUnsafe, kHolding, kRefusing };

struct EndpointReport {
    std::string id;
    std::uint32_t in_flight = 0;
    std::uint32_t connections = 0;
    std::uint32_t idle = 0;
    std::uint64_t requests = 0;
    std::uint64_t failures = 0;
    double latency_ewma_us = 0;
    // Counts pipelined connections, which `connections` counts too.
    std::uint32_t pipelines = 0;
    std::size_t pipeline_depth = 0;  // requests in flight on them
    std::uint64_t stalls = 0;
    std::uint64_t pipelined = 0;
    std::uint64_t kept_apart = 0;
    double waited_ms = 0;
    std::string fallback;  // why pipelining is off
};
struct ClusterReport {
    std::string name;
    std::vector<EndpointReport> endpoints;
    std::size_t pending = 0;  // requests that wait
    bool panic = false;       // health is disregarded
    bool pipelined = false;
};

// An attempt that goes on for an idempotency key after its client has timed out. It counts against the
// cluster's limits, but gives way to a request that the limits would keep out.
class LateAttempt : public Linked {
  public:
    virtual const Ref<Endpoint>& endpoint() const = 0;
    // True if the endpoint is presumed to spend a process or a thread on this attempt's connection.
    virtual bool occupies_endpoint() const = 0;
    // Ends the attempt, which leaves the cluster's list.
    virtual void evict() = 0;

  protected:
    ~LateAttempt() = default;
};

class WorkerCluster final : public ClusterCapacity {
  public:
    WorkerCluster(uv::Loop& loop, http::ParserScratch& scratch, Random& random, ReservedIdle& reserved_idle,
                  std::string name);

    // Applies a newer snapshot to this cluster. Connections stay. `clients_max` is the process's client
    // limit, and bounds the upstream connections if [cluster.limits] max_connections is unset. So a client
    // that pipelines costs an endpoint no more than other clients do.
    void configure(const ClusterEntry& entry, unsigned worker, std::uint32_t clients_max);
    // Endpoints that stay keep their connections; those that go are not used again.
    void set_endpoints(const EndpointSet& set);
    // Closes what is idle; the rest closes when its exchange ends.
    void close_idle();
    void retire() {
        context_.retired = true;
        close_idle();
    }

    // A cluster that holds all requests has no usable endpoint.
    void set_pause(ClusterPause state) {
        pause_ = state;
        pending_.release_soon();
    }
    ClusterPause pause() const { return pause_; }
    bool paused() const { return pause_ != ClusterPause::kNone; }
    bool holds_all() const { return pause_ >= ClusterPause::kHolding; }

    uv::Loop& loop() { return context_.loop; }
    const std::string& name() const { return context_.name; }
    const ClusterMetrics& metrics() const { return context_.metrics; }
    ClusterReport report() const;

    // --- requests
    // Picks an endpoint for a key hash (0: none), avoiding `avoid` if possible, and checks [cluster.limits].
    // After kYes the caller must start at once, since nothing is reserved. For `spread`, see pick_free().
    Admission admit(std::uint64_t hash, const Endpoint* avoid, config::Protocol protocol, Downstream* client,
                    Ref<Endpoint>& endpoint, const CallEndpoints* spread = nullptr);
    // Works like admit(), but the caller has chosen the endpoint. A null endpoint gives kNoEndpoint.
    Admission admit_to(Ref<Endpoint> endpoint, config::Protocol protocol, Downstream* client) {
        return endpoint ? check_limits(endpoint, protocol, client, /*any_endpoint=*/false)
                        : Admission::kNoEndpoint;
    }
    // Begins a request with this head: on an idle connection, a new one that is connecting, or one that is
    // shared. If this function sets `group`, the caller must call record_speed() when the request ends.
    http::ClientStream& begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head, const StreamOptions& options,
                              policy::PipelineGroup& group);
    void record_speed(Endpoint& endpoint, const policy::PipelineSpeed::Measurement& measurement) {
        pipelines_.record(endpoint, measurement);
    }
    // `latency`: until the response's head, if one came.
    void end(Endpoint& endpoint, std::optional<Duration> latency, Instant now, bool failed);
    // The attempt must leave the list when it ends.
    void add_late(LateAttempt& attempt) {
        late_.push_back(attempt);
        pending_.release_soon();
    }
    // Ends the oldest late attempt that is in the way of a request for `wanted`. `why` is the limit that
    // admit() has named. Returns false if there is no such attempt.
    bool evict_late(Admission why, const Endpoint& wanted);
    // Tells all workers that a limit has refused a request.
    void record_overflow() { picker_.health().record_overflow(loop().now() + Budget::kShortageLasts); }
    bool is_saturated() {
        return pending_.waits_for_connection() || picker_.health().overflows(loop().now());
    }
    void record_new_cookie(policy::PipelineUser user) const {
        if (!context_.cookie_users) return;
        if (user.anonymous) context_.cookie_users->anonymous = true;
        context_.cookie_users->add(user.digest);
    }
    void count_replay() {
        if (metrics().pipeline.replays != nullptr) metrics().pipeline.replays->add();
    }

    // --- waiting (see PendingQueue)
    // Returns false at max_pending. `why` is the result of admit().
    bool wait(Waiter& waiter, Admission why);
    void stop_waiting(Waiter& waiter) { pending_.remove(waiter); }
    bool reserve_pending() { return pending_.reserve(); }
    void release_pending() { pending_.unreserve(); }
    void wait_reserved(Waiter& waiter) { pending_.push_reserved(waiter); }
    void release_waiting() { pending_.release(); }
    void release_soon() { pending_.release_soon(); }
    std::size_t waiting() const { return pending_.size(); }
    void record_response(Duration latency) { pending_.record_response(latency); }

    // --- endpoints (see EndpointPicker and ClusterHealth)
    const std::vector<Ref<Endpoint>>& all() const { return picker_.all(); }
    std::size_t usable_count() { return holds_all() ? 0 : picker_.usable_count(); }
    bool no_endpoint() override { return usable_count() == 0; }
    // True if another endpoint than this one is usable.
    bool has_other(const Endpoint& endpoint);
    bool panic() const { return picker_.panic(); }
    // Health has changed. HTTP/2 connections to an unhealthy endpoint find out whether their server is
    // frozen.
    void supervise_streams() const;
    void record_success(const Endpoint& endpoint) {
        if (endpoint.address.health) picker_.health().on_success(*endpoint.address.health);
    }
    void record_failure(const Endpoint& endpoint, std::string_view reason, WallTime wall) {
        if (endpoint.address.health)
            picker_.health().on_failure(*endpoint.address.health, reason, loop().now(), wall);
    }
    void record_refusal(const Endpoint& endpoint, std::string_view reason, WallTime wall) {
        if (endpoint.address.health)
            picker_.health().on_refused(*endpoint.address.health, reason, loop().now(), wall);
    }
    void record_connect_timeout(const Endpoint& endpoint, std::string_view reason, WallTime wall) {
        if (endpoint.address.health)
            picker_.health().on_connect_timeout(*endpoint.address.health, reason, loop().now(), wall);
    }
    void record_misdirection(const Endpoint& endpoint, std::string_view reason) {
        if (endpoint.address.health)
            picker_.health().on_misdirected(*endpoint.address.health, reason, loop().now(), loop().wall());
    }
    // Asks the health checker whether an endpoint that has closed a new connection is refusing connections.
    void request_probe(Endpoint& endpoint) {
        endpoint.probes_ended = picker_.health().request_probe(endpoint.address);
    }
    // The waiter gets on_probe_end() after the requested probe. It withdraws with leave_list().
    void await_probe(const Endpoint& endpoint, Waiter& waiter);
    // Releases the waiters whose probe has ended. Call it after each change of health.
    void release_probe_waiters();
    // Closes the connections that are older than their endpoint's last refusal: idle ones at once, and the
    // others when their requests end. Call it after each change of health.
    void close_stale_connections();

  private:
    bool connection_available() override;
    bool within_unproven_connections(std::size_t max) const override {
        return http1_.has_shared_idle() || http1_.unproven() < max;
    }
    Admission check_limits(Ref<Endpoint>& endpoint, config::Protocol protocol, Downstream* client,
                           bool any_endpoint);
    bool may_evict_in_place(const LateAttempt& attempt) const;
    bool find_stream(Ref<Endpoint>& endpoint, Downstream* client, bool any_endpoint);
    bool free_slot_for(const Endpoint& wanted);

    EndpointPicker picker_;
    PendingQueue pending_;
    PoolContext context_;
    Http1Pool http1_;
    PipelinePool pipelines_;
    Http2Pool http2_;
    List<Waiter> probe_waiters_;
    SharedCount requests_;    // in flight
    List<LateAttempt> late_;  // oldest first
    ClusterPause pause_ = ClusterPause::kNone;
};

}  // namespace outrider::proxy
