// One worker: a thread with a loop, its listeners, connections, pools and counters.
//
// The main thread and a worker communicate by posting to each other's loop. Workers share and change only
// these:
//   * Placement: the counts of open connections and the budget (base/budget.h)
//   * ClusterHealth: which endpoints of a cluster are usable
//   * filters::RateLimiter and filters::RetryFloor: the limits of a route that hold for the whole process
//   * SharedCount: a cluster's requests in flight and pending, for max_requests and max_pending
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "base/http1/server_connection.h"
#include "base/list.h"
#include "base/pool.h"
#include "base/random.h"
#include "base/ref.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "filters/filter.h"
#include "filters/route_policies.h"
#include "proxy/leadership/leader_state.h"
#include "proxy/request/call.h"
#include "proxy/request/detached_request.h"
#include "proxy/request/mirror.h"
#include "proxy/request/request.h"
#include "proxy/request/uploads.h"
#include "proxy/snapshot.h"
#include "proxy/telemetry/access_log_writer.h"
#include "proxy/telemetry/trace_exporter.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Exchange;
class Worker;

// A route as one worker serves it.
struct WorkerRoute {
    filters::RoutePolicies policies;
    Ref<Layer> stack;                           // the outermost layer
    idempotency::StoreClient* store = nullptr;  // null without keys
};

// A snapshot as one worker uses it. Its reference count needs no atomics, and its names are resolved to this
// worker's clusters. An exchange uses only the snapshot under which it began.
struct WorkerSnapshot final : RefCounted {
    std::shared_ptr<const Snapshot> shared;
    std::vector<Ref<WorkerCluster>> clusters;  // parallel to shared->clusters
    std::vector<WorkerRoute> routes;           // by RouteEntry::index
};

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

class Worker {
  public:
    // `access_log` is null when the log is off; it and `traces` outlive the worker.
    Worker(unsigned index, Placement& placement, AccessLogWriter::Worker* access_log,
           TraceExporter::Buffer& traces);
    ~Worker();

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
    // The listener keeps accepting, but each of its connections closes after its response.
    void drain_connections(const std::string& listener);
    // Stops accepting. Connections close after their response.
    void drain();
    // Ends the event streams, tunnels and gRPC streams that are open now (Call::end_stream).
    void end_streams();
    // Holds the cluster's requests until resume(). The cluster must be in the last published snapshot.
    void pause(const std::string& name);
    // Ends the paused clusters' streams up to the kind `streams`, and counts their attempts in flight. A
    // cluster without any loses its connections. `done` runs on the worker's thread.
    void empty_paused(policy::StreamKind streams, std::function<void(std::size_t in_flight)> done);
    void resume(const std::string& name, bool refuse_held);
    // Aborts all remaining work and ends the thread. `aborted` gets the number of aborted exchanges.
    void stop(std::function<void(std::size_t aborted)> aborted);
    void join();
    void report(std::function<void(WorkerReport)> done);
    // Requests in flight, readable from any thread.
    std::int64_t in_flight() const { return in_flight_.load(std::memory_order_relaxed); }
    std::int64_t connections() const { return placement_.open[index_].value.load(std::memory_order_relaxed); }
    // True until every socket from listen() is closed. Afterwards the worker accepts no connection.
    bool accepting() const { return listening_sockets_.load() != 0; }
    // Any thread may read the counts of these two.
    Budget& budget() { return loop_.budget(); }
    Uploads& uploads() { return uploads_; }

    // --- the worker's own thread
    unsigned index() const { return index_; }
    uv::Loop& loop() { return loop_; }
    Random& random() { return random_; }
    const filters::Chain& chain() const { return chain_; }
    const Ref<WorkerSnapshot>& snapshot() const { return snapshot_; }
    AccessLogWriter::Worker* access_log() { return access_log_; }
    TraceExporter::Buffer& traces() { return traces_; }
    void request_began() {
        in_flight_.store(in_flight_.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
    }
    void request_ended() {
        in_flight_.store(in_flight_.load(std::memory_order_relaxed) - 1, std::memory_order_relaxed);
    }
    Mirrors& mirrors() { return mirrors_; }
    struct CallMemory {
        alignas(Call) std::byte bytes[sizeof(Call)];
    };
    Ref<Request> new_request() {
        return Ref<Request>(requests_.take([this] { return new Request(*this); }));
    }
    Pool<Request>& requests() { return requests_; }
    Pool<CallMemory>& calls() { return calls_; }
    Pool<Exchange>& exchanges() { return exchanges_; }
    // Sources that continue without their client.
    List<DetachedRequest>& detached_requests() { return detached_requests_; }
    // Exchanges that still deliver their request after the client connection has closed.
    List<Exchange>& detached_exchanges() { return detached_exchanges_; }
    List<Call::Link>& open_calls() { return open_calls_; }
    List<LeaderObserver>& leader_observers() { return leader_observers_; }
    // Visits each open call once. `visit` may end any call. A call that starts meanwhile is not
    // visited.
    void for_each_call(FunctionRef<void(Call&)> visit);
    bool draining() const { return draining_; }
    // Charges a buffered body to the budget. Returns false, and charges nothing, if the budget is full.
    bool reserve_bytes(std::size_t bytes);
    void release_bytes(std::size_t bytes) {
        if (bytes != 0) budget().release(bytes);
    }

  private:
    class Listener;
    void run();
    void apply(const std::shared_ptr<const Snapshot>& snapshot,
               std::unordered_map<std::string, EndpointSet> endpoints);
    WorkerRoute make_route(const RouteEntry& route, const WorkerRoute& had);
    Ref<Layer> make_stack(const RouteEntry& route, idempotency::StoreClient* store);
    filters::RoutePolicies make_policies(const RouteEntry& route, const filters::RoutePolicies& had);
    idempotency::StoreClient* store_client(const std::string& name, const RouteIdempotency& route);
    void close_stores();
    void on_accept(Listener& listener, int fd);
    void serve(const std::string& listener, int fd, bool full);
    bool make_room();

    unsigned index_;
    Placement& placement_;
    std::vector<Worker*> peers_;
    uv::Loop loop_;
    Random random_;
    filters::Chain chain_;
    http::ParserScratch scratch_;
    ReservedIdle reserved_idle_{placement_.reserved_idle_max};
    Ref<WorkerSnapshot> snapshot_;
    // Retired clusters stay while requests need them.
    std::unordered_map<std::string, Ref<WorkerCluster>> clusters_;
    std::unordered_map<std::string, std::unique_ptr<Listener>> listeners_;
    struct Connected {
        std::shared_ptr<idempotency::Store> store;
        std::unique_ptr<idempotency::StoreClient> client;
    };
    std::unordered_map<std::string, Connected> stores_;  // by name; never removed
    AccessLogWriter::Worker* access_log_;
    TraceExporter::Buffer& traces_;
    Mirrors mirrors_;
    Pool<Request> requests_;
    Pool<CallMemory> calls_;
    Pool<Exchange> exchanges_;
    List<DetachedRequest> detached_requests_;
    List<Exchange> detached_exchanges_;
    List<Call::Link> open_calls_;
    List<LeaderObserver> leader_observers_;
    Uploads uploads_{loop_};
    std::atomic<std::int64_t> in_flight_{0};
    std::atomic<unsigned> listening_sockets_{0};
    bool draining_ = false;
    bool stopped_ = false;  // handed-over connections are closed
    std::thread thread_;
};

}  // namespace outrider::proxy
