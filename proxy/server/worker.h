// A worker is a thread that serves requests. It has its own event loop, listening sockets, client
// connections, layers and upstream pools. A request stays on its worker.
//
// The main thread and a worker communicate by posting to each other's loop. These are the main objects that
// several workers change:
//   * Placement: the counts of open and evicted connections, and the budget (base/budget.h)
//   * ClusterHealth: which endpoints of a cluster are usable
//   * filters::RateLimiter and filters::RetryFloor: the limits of a route that hold for the whole process
//   * SharedCount: a cluster's requests in flight and pending, for max_requests and max_pending
//   * DuplicateObserver: the digests and paths of observe_duplicates
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <unordered_map>
#include <vector>

#include "base/member_timer.h"
#include "base/uv/acceptor.h"
#include "proxy/request/worker_context.h"
#include "proxy/server/client_connections.h"

namespace outrider::proxy {

struct WorkerReport {
    std::vector<ClusterReport> clusters;
};

class Worker final : public WorkerContext {
  public:
    // `access_log` is null if the log is off. All arguments must outlive the worker.
    Worker(unsigned index, Placement& placement, AccessLogWriter::Worker* access_log,
           TraceExporter::Buffer& traces);

    ~Worker();

    // The main thread calls the functions below. Most of them post a task to the worker's loop, and return
    // before it has run. The tasks run in order, and their callbacks run on the worker's thread.

    // Starts the thread.
    void start();

    // Takes all workers, including this one, in the order of their indexes. Call it before start().
    void set_peers(const std::vector<Worker*>& peers);

    // Makes new requests use `snapshot`. `endpoints` holds each cluster's endpoints, by the cluster's name.
    void publish(std::shared_ptr<const Snapshot> snapshot,
                 std::unordered_map<std::string, EndpointSet> endpoints);

    // Replaces one cluster's endpoints. An unknown cluster is ignored.
    void publish_endpoints(const std::string& cluster, EndpointSet endpoints);

    // Closes the cluster's stale connections, and starts the waiting requests that now have
    // a usable endpoint.
    void health_changed(const std::string& cluster);

    // Tells the requests of a group or partition that its leader has changed. `which` selects the
    // ones to abort.
    void abort_guarded(const std::string& group, AbortScope which);

    // Takes ownership of the listening socket `fd`, and accepts on it. Every worker must already have been
    // sent a snapshot with `listener`, because this worker may hand connections to the others.
    void listen(const std::string& listener, int fd, uv::SocketOrigin origin = uv::SocketOrigin::kOwn);

    // Closes the listener's socket once the handshakes in progress have had a moment, and
    // drains its connections.
    void unlisten(const std::string& listener);

    // Works like unlisten(), but closes the socket and the idle connections at once. The service is down, so
    // their requests would only fail.
    void close_port(const std::string& listener);

    // The listener keeps accepting, but each of its connections closes after its response.
    void drain_connections(const std::string& listener);

    // Works like unlisten(), for all listeners. Each connection closes after its response.
    void drain();

    // Ends the event streams, tunnels and gRPC streams that are open now (Call::end_stream).
    void end_streams();

    // Fails the requests that wait in the queue of a cluster.
    void fail_queued_requests();

    // Holds the cluster's requests until resume(). The cluster must be in the last published snapshot.
    void pause(const std::string& name);

    // Applies `stage` to the calls of the paused clusters. `done` gets the number of calls that the pause
    // must still wait for, and the number of downloads. Once no call is awaited, a cluster that holds all
    // requests closes its idle connections.
    void apply_pause_stage(PauseStage stage,
                           std::function<void(std::size_t awaited, std::size_t downloads)> done);

    // Ends the cluster's pause. The held requests are sent, or get 503 if `refuse_held` is true.
    void resume(const std::string& name, bool refuse_held);

    // Aborts all remaining work and ends the thread. `aborted` gets the number of aborted exchanges.
    void stop(std::function<void(std::size_t aborted)> aborted);

    // Blocks until the thread has ended. Call stop() first.
    void join();

    // Passes this worker's load on each cluster and endpoint to `done`.
    void report(std::function<void(WorkerReport)> done);

    // Passes this worker's paths and requests in flight to `done`.
    void report_traffic(std::function<void(WorkerTraffic)> done);

    std::int64_t connections() const { return connections_.count(); }

    // Returns how many requests were ended for lack of memory or file descriptors.
    std::uint64_t evicted() const { return connections_.evicted() + uploads_.evicted(); }

    // Returns true until every socket from listen() is closed. Afterwards the worker accepts no connection.
    bool accepting() const { return connections_.accepting(); }

  private:
    void run();
    void apply(const std::shared_ptr<const Snapshot>& snapshot,
               std::unordered_map<std::string, EndpointSet> endpoints);
    WorkerRoute make_route(const RouteEntry& route, const WorkerRoute& former);
    Ref<Layer> make_stack(const RouteEntry& route, idempotency::StoreClient* store);
    filters::RoutePolicies make_policies(const RouteEntry& route, const filters::RoutePolicies& former);
    std::shared_ptr<idempotency::StoreClient> store_client(const std::string& name,
                                                           const RouteIdempotency& route);
    void close_unused_stores();
    void stop_after_reports(Instant deadline, const std::function<void()>& stopped);
    void close_stores();

    // A cluster that a reload has removed stays in this map while requests need it.
    std::unordered_map<std::string, Ref<WorkerCluster>> clusters_;

    ClientConnections connections_;
    struct StoreConnection {
        std::shared_ptr<idempotency::Store> store;
        std::shared_ptr<idempotency::StoreClient> client;  // shared with the routes
        bool in_snapshot = false;                          // the newest snapshot uses it
    };

    std::unordered_map<std::string, StoreConnection> stores_;  // by name
    MemberTimer<&Worker::close_unused_stores> unused_stores_timer_{*this};
    std::thread thread_;
};

}  // namespace outrider::proxy
