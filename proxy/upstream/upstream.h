// One worker's view of a cluster: its endpoints, their connection pools, the load balancer and the waiting
// list.
//
// An HTTP/1.1 connection is either shared by all clients, or belongs to one client connection (downstream.h).
// WorkerCluster::owner_for() decides which kind a request gets, and a connection never changes its kind.
//
// The waiting list
//   * Waiters are released in the order of their arrival, and no new request overtakes them.
//   * A waiter that is released may fail or end at once, or join the list again at its end.
//   * max_pending and max_requests hold for all workers together, without a lock: each worker may let one too
//     many in.
#pragma once

#include <memory>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/http1/client_connection.h"
#include "base/list.h"
#include "base/random.h"
#include "base/ref.h"
#include "base/timer_wheel.h"
#include "filters/policy/balancer.h"
#include "filters/policy/recovery.h"
#include "proxy/snapshot.h"
#include "proxy/upstream/cluster_health.h"
#include "proxy/upstream/downstream.h"
#include "proxy/upstream/pipeline_driver.h"

namespace outrider::http2 {
struct ClientScratch;
}

namespace outrider::proxy {

class WorkerCluster;
class UpstreamPipeline;
struct EndpointReport;

// Holds the pipelined connections to an endpoint, and what is known about its support for pipelining. The
// first request that can be pipelined creates it.
struct EndpointPipeline {
    explicit EndpointPipeline(policy::DepthLimits limits) : depth(limits) {}
    policy::ChannelDepth depth;
    policy::PipelineSupport support;
    std::vector<UpstreamPipeline*> connections;
    policy::ChannelDepth::Socket next_number = 0;
    Instant open_after{};      // none is opened before
    bool after_break = false;  // the next one starts alone
    std::uint64_t stalls = 0;
};

// An endpoint as one worker knows it. It lives as long as a connection or exchange needs it, even after its
// removal.
class Endpoint final : public RefCounted {
  public:
    static constexpr std::size_t kRemoved = ~std::size_t{0};

    EndpointAddress address;
    std::size_t index = kRemoved;                  // in the cluster's loads
    bool local = false;                            // loopback or Unix socket
    List<http::ClientConnection> idle;             // newest first; others time out
    List<PoolLink<PooledConnection>> shared_idle;  // those without a client
    std::uint32_t idle_count = 0;
    std::uint32_t connections = 0;
    std::uint64_t requests = 0;
    std::uint64_t failures = 0;
    Instant last_sample{};
    std::unique_ptr<EndpointPipeline> pipeline;  // created on first use
    std::vector<Http2Upstream*> http2;
    std::uint32_t http2_streams = UINT32_MAX;  // limit from the last SETTINGS

    // A stream may be free on the connection of a tied client, where no other client can use it.
    bool has_free_stream() const;
};

class PooledConnection final : public http::ClientConnection {
  public:
    using ClientConnection::ClientConnection;
    // Closing the connection would not stop the endpoint's work. So with max_connections it keeps its slot
    // until the endpoint responds; otherwise abandoned requests would pile up at the endpoint.
    void cancel() override;
    Ref<Endpoint> endpoint;
    Ref<WorkerCluster> cluster;
    Ref<Downstream> client;                           // null: it is shared
    PoolLink<PooledConnection> link{*this};           // see Downstream::idle, Endpoint::shared_idle
    PoolLink<PooledConnection> reserved_link{*this};  // see ReservedIdle
    bool has_responded = false;                       // so the server accepted it
};

class UpstreamPipeline final : public PipelineDriver {
  public:
    using PipelineDriver::PipelineDriver;
    Ref<Endpoint> endpoint;
    Ref<WorkerCluster> cluster;
    PipelineMetrics metrics;  // from its opening configuration
    bool accepting = false;   // as reported to ChannelDepth
};

// States what a request needs from its connection.
struct StreamOptions {
    Downstream* client = nullptr;  // null for a batch
    // No later request may use a connection that belongs to this client.
    bool last_of_client = false;
    Duration connect_timeout{};
    Duration read_timeout{};
    // A connection that was idle for longer is not reused. 0 forces a new connection.
    Duration idle_max = Duration::max();
    // The request cannot be sent twice, so an idle connection is first checked for a pending EOF.
    bool sent_once = false;
    // The request may share a connection. It must be retryable, complete, and without an upgrade.
    bool can_pipeline = false;
    policy::ChannelDepth::Class cls = 0;  // its route's number
    config::Protocol protocol = config::Protocol::kHttp1;
};

// A request that waits for a usable endpoint or a connection. Waiters are released in the order of arrival.
class Waiter : public Linked {
  public:
    virtual ~Waiter() = default;

    virtual void on_may_start() = 0;

    // The waiter had found an endpoint, but no free connection. WorkerCluster::wait() sets this.
    bool for_connection = false;
};

enum class Admission : std::uint8_t {
    kYes,
    kNoEndpoint,       // none is usable
    kConnectionsBusy,  // the worker's max_connections are used
    kRequestsBusy,     // max_requests are in flight
};

class WorkerCluster final : public RefCounted,
                            private http::ClientOwner,
                            private PipelineOwner,
                            private Timer {
  public:
    WorkerCluster(uv::Loop& loop, http::ParserScratch& scratch, Random& random, ReservedIdle& reserved_idle,
                  std::string name);
    ~WorkerCluster() override = default;

    // Applies a newer snapshot to this cluster. Connections stay. `clients_max` is the process's client
    // limit, and bounds the upstream connections if [cluster.limits] max_connections is unset. So a client
    // that pipelines costs an endpoint no more than other clients do.
    void configure(const ClusterEntry& entry, unsigned worker, std::uint32_t clients_max);
    // Endpoints that stay keep their connections; those that go are not used again.
    void set_endpoints(const EndpointSet& set);
    uv::Loop& loop() { return loop_; }
    const std::string& name() const { return name_; }
    const ClusterMetrics& metrics() const { return metrics_; }

    // Picks the endpoint for a key hash (0: none), avoiding `avoid` if possible. Returns null if no endpoint
    // is usable.
    Ref<Endpoint> pick(std::uint64_t hash, const Endpoint* avoid = nullptr);
    // Picks an endpoint within [cluster.limits]. After kYes the caller must start at once, since nothing is
    // reserved.
    Admission admit(std::uint64_t hash, const Endpoint* avoid, config::Protocol protocol, Downstream* client,
                    Ref<Endpoint>& endpoint);
    // Appends to the waiting list, or returns false at max_pending. `why` is the result of admit().
    bool wait(Waiter& waiter, Admission why);
    void stop_waiting(Waiter& waiter);
    // Releases the waiters that can start now, a few at a time after an outage. When no endpoint is left,
    // those that waited for a connection are released once, too. Each then decides how long to wait for an
    // endpoint.
    void release_waiting();
    // Begins a request with this head: on an idle connection, a new one that is connecting, or one that is
    // shared. end() follows.
    http::ClientStream& begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head, const StreamOptions& options);
    // Reports a response head that arrived `latency` after the attempt began.
    void record_response(Duration latency);
    void count_replay() {
        if (metrics_.pipeline.replays != nullptr) metrics_.pipeline.replays->add();
    }
    // Reports a request that was eligible for pipelining, used its own connection, and completed after
    // `took`.
    void record_unpipelined(Endpoint& endpoint, policy::ChannelDepth::Class cls, Duration took) {
        if (endpoint.pipeline) endpoint.pipeline->depth.answered_alone(cls, took, loop_.now());
    }

    // `latency`: until the response's head; negative when there was none.
    void end(Endpoint& endpoint, Duration latency, Instant now, bool failed);

    void record_success(const Endpoint& endpoint) {
        if (endpoint.address.health) health_->on_success(*endpoint.address.health);
    }
    void record_failure(const Endpoint& endpoint, std::string_view reason, WallTime wall) {
        if (endpoint.address.health) health_->on_failure(*endpoint.address.health, reason, loop_.now(), wall);
    }
    // A connection was refused, or not accepted in time.
    void record_refusal(const Endpoint& endpoint, std::string_view reason, WallTime wall) {
        if (endpoint.address.health) health_->on_refused(*endpoint.address.health, reason, loop_.now(), wall);
    }
    bool no_endpoint();
    // Another endpoint than this one is usable.
    bool has_other(const Endpoint& endpoint);

    // Reports an attempt that was canceled because a hedge to another endpoint was faster.
    void overtaken(Endpoint& endpoint, Duration elapsed, Instant now);
    // Schedules release_waiting() on the loop.
    void release_soon() { loop_.schedule(*this, Duration(0)); }

    void release_http2_slot(const Downstream* owner);
    // See PooledConnection::cancel().
    void cancel(PooledConnection& connection);
    // Closes what is idle; the rest closes when its exchange ends.
    void close_idle();
    void retire() {
        retired_ = true;
        close_idle();
    }

    void report_pipelines(const EndpointPipeline& pipeline, EndpointReport& out) const;
    std::size_t waiting() const { return waiting_count_; }
    bool panic() const { return panic_; }
    const std::vector<Ref<Endpoint>>& all() const { return list_; }
    const policy::EndpointLoad& load(const Endpoint& e) const { return loads_[e.index]; }

  private:
    // Returns the client whose own connection the request needs, or null for a shared connection.
    Downstream* owner_for(const Endpoint& endpoint, const StreamOptions& options) const;
    Endpoint* tied_endpoint(Downstream& client, const Endpoint* avoid);
    PooledConnection* take_idle(Endpoint& endpoint, Downstream* owner, const StreamOptions& options);
    PooledConnection& connection(const Ref<Endpoint>& endpoint, const StreamOptions& options);
    // Returns the pipelined connection for a request, and counts the request on it. After null, the request
    // uses connection().
    UpstreamPipeline* pipeline_for(const Ref<Endpoint>& endpoint, policy::ChannelDepth::Class cls);
    void on_connection_first_response(http::ClientConnection& connection) override;
    void on_connection_idle(http::ClientConnection& connection) override;
    void on_connection_gone(http::ClientConnection& connection) override;
    void on_connection_closed(http::ClientConnection& connection) override;
    void on_pipeline_open(PipelineDriver& connection) override;
    void on_pipeline_response(PipelineDriver& connection, bool counts) override;
    void on_pipeline_gone(PipelineDriver& connection, bool start_alone) override;
    void on_pipeline_closed(PipelineDriver& connection) override;
    void open_pipeline(const Ref<Endpoint>& endpoint);
    static void retire_multiplexed(Endpoint& endpoint);
    http::ClientStream& begin_http2(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                    const StreamOptions& options);
    Http2Upstream& open_http2(const Ref<Endpoint>& endpoint, Downstream* owner, Duration connect_timeout);
    bool find_stream(Ref<Endpoint>& endpoint, Downstream* client, bool any);
    Endpoint* tied_http2_endpoint(Downstream& client, const Endpoint* avoid);
    std::uint32_t& http2_slots(const Downstream* owner) { return owner != nullptr ? tied_http2_ : open_; }
    bool close_idle_http2(bool tied);
    static void retire_http2(Endpoint& endpoint);
    bool is_usable(const Endpoint& endpoint) const;
    void on_timeout(Instant now) override;
    void unlink(PooledConnection& connection);
    void rebuild_balancer();
    void refresh_usable();
    bool connection_available() const;
    bool may_release(std::size_t released);
    bool make_room(const Endpoint& wanted);

    uv::Loop& loop_;
    http::ParserScratch& scratch_;
    std::shared_ptr<http2::ClientScratch> http2_scratch_;  // created on first use
    Random& random_;
    ReservedIdle& reserved_idle_;
    std::string name_;
    config::ClusterSettings settings_;
    ClusterMetrics metrics_;
    http::ParserLimits limits_;
    std::vector<Ref<Endpoint>> list_;
    std::vector<policy::EndpointLoad> loads_;
    std::unique_ptr<policy::Balancer> balancer_;
    std::shared_ptr<ClusterHealth> health_;
    std::uint64_t health_seen_ = 0;      // the version behind usable_
    std::vector<std::uint64_t> usable_;  // a bit for each endpoint
    std::size_t usable_count_ = 0;
    std::size_t total_idle_ = 0;
    std::size_t shared_idle_ = 0;
    std::unordered_set<http::ClientConnection*> canceled_;  // open until their endpoint responds
    std::vector<const Gauge*> in_flight_;                   // every worker's
    std::vector<const Gauge*> pending_;
    List<Waiter> waiters_;
    std::size_t waiting_count_ = 0;
    std::size_t waiting_for_connection_ = 0;     // of them
    std::uint32_t open_ = 0;                     // connections
    std::uint32_t awaiting_first_response_ = 0;  // of open_
    std::uint32_t tied_http2_ = 0;               // not counted in open_
    std::uint32_t connections_max_ = 0;          // this worker's share
    policy::Recovery recovery_;                  // active until all waiters start
    bool panic_ = false;                         // health is disregarded
    bool retired_ = false;
};

}  // namespace outrider::proxy
