#include "proxy/server/worker.h"

#include <algorithm>
#include <map>
#include <unordered_set>

#include "proxy/batch/batch_layer.h"
#include "proxy/idempotency/idempotency_layer.h"
#include "proxy/idempotency/key_body.h"
#include "proxy/idempotency/trial_layer.h"
#include "proxy/idempotency/user_write_layer.h"
#include "proxy/layers/buffer_layer.h"
#include "proxy/layers/filter_layer.h"
#include "proxy/leader_routing/forward_layer.h"
#include "proxy/leader_routing/leader_layer.h"
#include "proxy/request/exchange.h"
#include "proxy/request/traffic.h"
#include "proxy/server/stores.h"

namespace outrider::proxy {

namespace {
// The loop runs this long after stop(), because libuv finishes closing handles only in later turns.
constexpr Duration kLoopStopDelay = std::chrono::milliseconds(10);
// A stopping worker gives its stores this long to release the idempotency keys of unsent requests.
constexpr Duration kLastReportsWaitMax = std::chrono::seconds(1);
}  // namespace

Worker::Worker(unsigned index, Placement& placement, AccessLogWriter::Worker* access_log,
               TraceExporter::Buffer& traces)
    : WorkerContext(index, placement.reserved_idle_max, access_log, traces),
      connections_(*this, placement, scratch_, upstream_sockets_) {
    budget().join(placement.budget);
}

Worker::~Worker() {
    join();
    loop_.delete_deferred();  // while the pools exist
}

void Worker::set_peers(const std::vector<Worker*>& peers) {
    for (Worker* const peer : peers)
        connections_.add_peer(peer->connections_);
}

void Worker::start() {
    thread_ = std::thread([this] { run(); });
}

void Worker::join() {
    if (thread_.joinable()) thread_.join();
}

void Worker::run() {
    loop_.run();
    if (access_log_ != nullptr) access_log_->flush(loop_.now());
}

// ---- configuration ----------------------------------------------------------------------------------------

void Worker::publish(std::shared_ptr<const Snapshot> snapshot,
                     std::unordered_map<std::string, EndpointSet> endpoints) {
    loop_.post([this, snapshot = std::move(snapshot), endpoints = std::move(endpoints)]() mutable {
        apply(snapshot, std::move(endpoints));
    });
}

void Worker::apply(const std::shared_ptr<const Snapshot>& snapshot,
                   std::unordered_map<std::string, EndpointSet> endpoints) {
    Ref<WorkerSnapshot> next(new WorkerSnapshot);
    next->shared = snapshot;

    // Remove the clusters that only this map references, because no snapshot or request uses them anymore.
    std::erase_if(clusters_,
                  [](const auto& entry) { return entry.second.is_unique() && !entry.second->paused(); });
    std::unordered_set<std::string_view> configured;
    for (const ClusterEntry& entry : snapshot->clusters) {
        const std::string& name = entry.settings->name;
        Ref<WorkerCluster>& cluster = clusters_[name];
        if (!cluster)
            cluster =
                Ref<WorkerCluster>(new WorkerCluster(loop_, scratch_, random_, upstream_sockets_, name));
        cluster->configure(entry, index_, next->shared->settings.runtime.max_connections);
        if (const auto it = endpoints.find(name); it != endpoints.end() && it->second)
            cluster->set_endpoints(it->second);
        next->clusters.push_back(cluster);
        configured.insert(name);
    }
    for (const auto& [name, cluster] : clusters_) {
        if (!configured.contains(name)) cluster->retire();
    }

    // A route inherits state, such as its retry budget, from the previous route with the same listener and
    // name.
    std::map<std::pair<std::string_view, std::string_view>, const WorkerRoute*> former;
    if (snapshot_) {
        for (const ListenerEntry& listener : snapshot_->shared->listeners) {
            for (const RouteEntry& route : listener.routes)
                former[{route.settings->listener, route.settings->name}] = &snapshot_->routes[route.index];
        }
    }

    for (auto& [name, connected] : stores_)
        connected.in_snapshot = false;
    if (!stores_.empty()) loop_.schedule(unused_stores_timer_, Duration(0));
    next->routes.resize(snapshot->route_count());
    for (const ListenerEntry& listener : snapshot->listeners) {
        for (const RouteEntry& route : listener.routes) {
            const auto known = former.find({route.settings->listener, route.settings->name});
            next->routes[route.index] =
                make_route(route, known != former.end() ? *known->second : WorkerRoute());
        }
    }
    snapshot_ = next;
    connections_.configure(next);
    for_each_call([](Call& call) { call.on_reload(); });
}

WorkerRoute Worker::make_route(const RouteEntry& route, const WorkerRoute& former) {
    WorkerRoute out;
    out.policies = make_policies(route, former.policies);
    if (route.idempotency) out.store = store_client(route.settings->idempotency->store, *route.idempotency);
    if (route.idempotency && route.idempotency->previous)
        out.previous_store =
            store_client(route.settings->idempotency->previous_store, *route.idempotency->previous);
    out.stack = make_stack(route, out.store.get());
    return out;
}

// Stacks the layers of a route from the inside out, so the last one handles a request first. Each snapshot
// gets new layers, so a batch never mixes the requests of two configurations.
Ref<Layer> Worker::make_stack(const RouteEntry& route, idempotency::StoreClient* store) {
    const config::RouteSettings& settings = *route.settings;
    Ref<Layer> layer(new CallLayer(*this));
    if (route.forwards) layer = Ref<Layer>(new ForwardLayer(*this, std::move(layer)));
    const bool buffers = settings.buffer_body.value != 0;
    if (buffers && route.to_leader == nullptr) layer = Ref<Layer>(new BufferLayer(std::move(layer)));
    if (settings.batch)
        layer = Ref<Layer>(new BatchLayer(*this, *settings.batch, route.batch[index_], std::move(layer)));
    if (store != nullptr && !settings.enforces_keys()) {
        layer = Ref<Layer>(new TrialLayer(*this, *store, std::move(layer)));
    } else {
        layer = Ref<Layer>(new IdempotencyLayer(*this, store, std::move(layer)));
    }
    if (route.invalidates) layer = Ref<Layer>(new UserWriteLayer(std::move(layer)));
    layer = Ref<Layer>(new FilterLayer(*this, buffer_key_body, std::move(layer)));
    if (route.to_leader == nullptr) return layer;
    layer = Ref<Layer>(new LeaderLayer(*this, std::move(layer), make_stack(*route.to_leader, nullptr)));
    // The BufferLayer goes outside the LeaderLayer, so that the body is buffered before the request takes a
    // LeaseGuard. A handover waits for all LeaseGuards, so holding one during a slow upload would delay it.
    return buffers ? Ref<Layer>(new BufferLayer(std::move(layer))) : layer;
}

filters::RoutePolicies Worker::make_policies(const RouteEntry& route, const filters::RoutePolicies& former) {
    filters::RoutePolicies out;
    const config::RouteSettings& settings = *route.settings;
    if (settings.retry) {
        out.retries =
            former.retries ? former.retries : Ref<filters::SharedRetryBudget>(new filters::SharedRetryBudget);
        out.retries->budget.configure(settings.retry->budget_ratio, 0);
        out.retries->budget.set_floor(
            [floor = route.retry_floor](Instant now, bool granted) { return floor->take(now, granted); });
    }
    return out;
}

void Worker::abort_guarded(const std::string& group, AbortScope which) {
    loop_.post([this, change = LeaderChange{group, which}] {
        for_each_call([&](Call& call) { call.on_leader_change(change); });
        const uv::Loop::Event event(loop_);
        // A callback may add or remove observers, so the loop iterates over a separate list.
        List<LeaderObserver> unvisited;
        while (LeaderObserver* const observer = leader_observers_.front())
            unvisited.push_back(*observer);
        while (LeaderObserver* const observer = unvisited.front()) {
            leader_observers_.push_back(*observer);
            observer->on_leader_change(change);
        }
    });
}

std::shared_ptr<idempotency::StoreClient> Worker::store_client(const std::string& name,
                                                               const RouteIdempotency& route) {
    StoreConnection& connected = stores_[name];
    if (!connected.client) {
        connected.store = route.store;
        connected.client = route.store->connect(loop_, route.store_metrics[index_]);
    }
    connected.in_snapshot = true;
    return connected.client;
}

// Closes the store clients that no route uses anymore. A client stays open until the store has written its
// backlog of outcomes. Otherwise, the keys in that backlog would get an unknown outcome.
void Worker::close_unused_stores() {
    std::erase_if(stores_, [](const auto& entry) {
        return entry.second.client.use_count() == 1 && entry.second.store->backlog() == 0;
    });
    if (std::ranges::any_of(stores_, [](const auto& entry) { return !entry.second.in_snapshot; }))
        loop_.schedule(unused_stores_timer_, Stores::kCloseCheckInterval);
}

void Worker::publish_endpoints(const std::string& cluster, EndpointSet endpoints) {
    loop_.post([this, cluster, endpoints = std::move(endpoints)] {
        if (const auto it = clusters_.find(cluster); it != clusters_.end())
            it->second->set_endpoints(endpoints);
    });
}

void Worker::health_changed(const std::string& cluster) {
    loop_.post([this, cluster] {
        const auto it = clusters_.find(cluster);
        if (it == clusters_.end()) return;
        const uv::Loop::Event event(loop_);
        it->second->close_stale_connections();
        it->second->supervise_streams();
        it->second->release_probe_waiters();
        it->second->release_waiting();
    });
}

void Worker::listen(const std::string& name, int fd, uv::SocketOrigin origin) {
    connections_.listen(name, fd, origin);
}

void Worker::unlisten(const std::string& name) {
    loop_.post([this, name] { connections_.unlisten(name); });
}

void Worker::close_port(const std::string& name) {
    loop_.post([this, name] { connections_.close_port(name); });
}

void Worker::drain_connections(const std::string& name) {
    loop_.post([this, name] { connections_.drain_connections(name); });
}

// ---- shutdown ---------------------------------------------------------------------------------------------

void Worker::end_streams() {
    loop_.post([this] {
        for_each_call([](Call& call) {
            if (call.stream_kind() != StreamKind::kNone) call.end_stream();
        });
    });
}

void Worker::fail_queued_requests() {
    loop_.post([this] { for_each_call([](Call& call) { call.fail_if_queued(); }); });
}

void Worker::drain() {
    loop_.post([this] { connections_.drain(); });
}

void Worker::stop(std::function<void(std::size_t)> aborted) {
    loop_.post([this, aborted = std::move(aborted)] {
        const std::size_t count = connections_.stop();
        while (Exchange* const exchange = detached_exchanges_.front())
            exchange->release();
        give_up_detached_requests(*this);
        stop_after_reports(loop_.now() + kLastReportsWaitMax, std::bind_front(aborted, count));
    });
}

void Worker::stop_after_reports(Instant deadline, const std::function<void()>& stopped) {
    if (!detached_requests_.empty() && loop_.now() < deadline) {
        loop_.after(kLoopStopDelay, [this, deadline, stopped] { stop_after_reports(deadline, stopped); });
        return;
    }

    close_stores();
    for (auto& [name, cluster] : clusters_)
        cluster->close_idle();
    stopped();
    loop_.after(kLoopStopDelay, [this] { loop_.stop(); });
}

// After this call, the stores make no more callbacks. An idempotency key that is still claimed gets an
// unknown outcome when its lease expires, or at the next start.
void Worker::close_stores() {
    for (auto& [name, connected] : stores_)
        connected.client->close();
    while (uv::DeferredDeletable::Link* const detached = detached_requests_.front())
        loop_.defer_delete(detached->object);
    while (uv::DeferredDeletable::Link* const work = background_.front())
        loop_.defer_delete(work->object);
    loop_.delete_deferred();  // cancels their calls
}

void Worker::report_traffic(std::function<void(WorkerTraffic)> done) {
    loop_.post([this, done = std::move(done)] {
        WorkerTraffic traffic = proxy::report_traffic(*this);
        traffic.evictions = connections_.recent_evictions();
        done(std::move(traffic));
    });
}

void Worker::report(std::function<void(WorkerReport)> done) {
    loop_.post([this, done = std::move(done)] {
        WorkerReport out;
        for (const Ref<WorkerCluster>& cluster : snapshot_->clusters)
            out.clusters.push_back(cluster->report());
        done(std::move(out));
    });
}

}  // namespace outrider::proxy
