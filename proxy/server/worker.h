// One worker: a thread with a loop, its listeners, connections, pools and counters.
//
// The main thread and a worker communicate by posting to each other's loop. Workers share and change only
// these:
//   * Placement: the counts of open connections and the budget (base/budget.h)
//   * ClusterHealth: which endpoints of a cluster are usable
//   * filters::RateLimiter and filters::RetryFloor: the limits of a route that hold for the whole process
//   * SharedCount: a cluster's requests in flight and pending, for max_requests and max_pending
//   * RepeatObserver: the digests and paths of observe_duplicates
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <unordered_map>
#include <vector>

#include "base/http1/server_connection.h"
#include "base/uv/acceptor.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

// The workers' shared numbers: open connections, for placement at accept, and the process's limit.
struct Placement {
    Placement(unsigned workers, Bytes budget_bytes) : open(workers), budget(budget_bytes.value, workers) {}
    struct alignas(64) Count {
        std::atomic<std::int64_t> value{0};
    };
    std::vector<Count> open;
    std::atomic<std::int64_t> max{0};
    std::atomic<std::size_t> reserved_idle_max{SIZE_MAX};  // for each worker
    // Approximates the highest `total` since Server::trim_memory() last trimmed.
    std::atomic<std::int64_t> peak{0};
    Budget::Shared budget;  // also counts all connections
};

struct WorkerReport {
    std::vector<ClusterReport> clusters;
};

class Worker final : public WorkerContext, private Timer {
  public:
    // `access_log` is null when the log is off; it and `traces` outlive the worker.
    Worker(unsigned index, Placement& placement, AccessLogWriter::Worker* access_log,
           TraceExporter::Buffer& traces);
    ~Worker() override;

    // --- main thread
    void start();
    void set_peers(std::vector<Worker*> peers) { peers_ = std::move(peers); }
    void publish(std::shared_ptr<const Snapshot> snapshot,
                 std::unordered_map<std::string, EndpointSet> endpoints);
    void publish_endpoints(const std::string& cluster, EndpointSet endpoints);
    // Rechecks the cluster's waiting list, because endpoints may have become usable.
    void health_changed(const std::string& cluster);
    void abort_guarded(const std::string& group, AbortScope which);
    // `listener` must be in the last published snapshot. Every worker gets that snapshot before any worker
    // gets a socket.
    void listen(const std::string& listener, int fd, uv::SocketOrigin origin = uv::SocketOrigin::kOwn);
    void unlisten(const std::string& listener);
    // Works like unlisten(), but gives handshakes and idle connections no time: their requests would only
    // fail.
    void close_port(const std::string& listener);
    // The listener keeps accepting, but each of its connections closes after its response.
    void drain_connections(const std::string& listener);
    // Stops accepting. Connections close after their response.
    void drain();
    // Ends the event streams, tunnels and gRPC streams that are open now (Call::end_stream).
    void end_streams();
    // Fails the requests that wait in the queue of a cluster.
    void fail_queued_requests();
    // Holds the cluster's requests until resume(). The cluster must be in the last published snapshot.
    void pause(const std::string& name);
    // Applies the stage to the paused clusters' calls, and counts those that the pause must wait for. Without
    // any, a cluster that holds all requests loses its idle connections. `done` runs on the worker's thread.
    void empty_paused(policy::PauseStage stage,
                      std::function<void(std::size_t awaited, std::size_t downloads)> done);
    void resume(const std::string& name, bool refuse_held);
    // Aborts all remaining work and ends the thread. `aborted` gets the number of aborted exchanges.
    void stop(std::function<void(std::size_t aborted)> aborted);
    void join();
    void report(std::function<void(WorkerReport)> done);
    void report_traffic(std::function<void(WorkerTraffic)> done);
    std::int64_t connections() const { return placement_.open[index_].value.load(std::memory_order_relaxed); }
    // True until every socket from listen() is closed. Afterwards the worker accepts no connection.
    bool accepting() const { return listening_sockets_.load() != 0; }

  private:
    class Listener;
    void run();
    void apply(const std::shared_ptr<const Snapshot>& snapshot,
               std::unordered_map<std::string, EndpointSet> endpoints);
    WorkerRoute make_route(const RouteEntry& route, const WorkerRoute& had);
    Ref<Layer> make_stack(const RouteEntry& route, idempotency::StoreClient* store);
    filters::RoutePolicies make_policies(const RouteEntry& route, const filters::RoutePolicies& had);
    std::shared_ptr<idempotency::StoreClient> store_client(const std::string& name,
                                                           const RouteIdempotency& route);
    // Closes the store clients that no route uses any more.
    void on_timeout(Instant now) override;
    void close_stores();
    void on_accept(Listener& listener, int fd);
    void serve(const std::string& listener, int fd, bool full);
    bool make_room();

    Placement& placement_;
    std::vector<Worker*> peers_;
    // Retired clusters stay while requests need them.
    std::unordered_map<std::string, Ref<WorkerCluster>> clusters_;
    std::unordered_map<std::string, std::unique_ptr<Listener>> listeners_;
    struct Connected {
        std::shared_ptr<idempotency::Store> store;
        std::shared_ptr<idempotency::StoreClient> client;  // shared with the routes
        bool in_snapshot = false;                          // the newest one uses it
    };
    std::unordered_map<std::string, Connected> stores_;  // by name
    std::atomic<unsigned> listening_sockets_{0};
    bool draining_ = false;
    bool stopped_ = false;  // handed-over connections are closed
    std::thread thread_;
};

}  // namespace outrider::proxy
