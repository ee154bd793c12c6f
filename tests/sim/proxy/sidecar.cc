#include "tests/sim/proxy/sidecar.h"

#include <utility>

#include "tests/sim/proxy/key_store.h"

namespace outrider::sim_proxy {

Sidecar::Sidecar(World& world, Network& network, const Scenario& scenario)
    : registry_(scenario.workers + 1),
      placement_(scenario.workers, Bytes{64 << 20}),
      traces_(main_loop_, scenario.workers),
      health_(
          main_loop_,
          [this](const std::string& cluster) {
              for (const auto& worker : workers_)
                  worker->health_changed(cluster);
          },
          [](const std::string&) { return [](const std::string&) {}; }) {
    placement_.max = 1000;
    std::vector<proxy::Worker*> peers;
    for (unsigned i = 0; i < scenario.workers; ++i) {
        workers_.push_back(std::make_unique<proxy::Worker>(i, placement_, nullptr, traces_.buffer(i)));
        peers.push_back(workers_.back().get());
    }
    publish(world, scenario);
    for (const auto& worker : workers_) {
        worker->set_peers(peers);
        worker->listen("in", listeners_.emplace_back(&network.open())->fd());
    }
}

void Sidecar::publish(World& world, const Scenario& scenario) {
    const config::Settings& settings = scenario.settings;
    health_.configure(settings.clusters);
    snapshot_ = proxy::build_snapshot(
        settings, 1,
        {.registry = registry_,
         .workers = scenario.workers,
         .health = [this](const std::string& cluster) { return health_.health(cluster); },
         .store =
             [&](const std::string&) { return std::make_shared<KeyStore>(world, settings.stores.front()); },
         .leader_states = nullptr,
         .seed = world.dice().next(),
         .previous = nullptr});
    auto addresses = std::make_shared<std::vector<proxy::EndpointAddress>>(scenario.endpoints);
    for (unsigned i = 0; i < scenario.endpoints; ++i) {
        proxy::EndpointAddress& endpoint = (*addresses)[i];
        endpoint.address = *uv::SocketAddress::parse(scenario.endpoint_ip(i), 80);
        endpoint.id = endpoint.address.text();
        if (scenario.names_service) endpoint.service = "app";
    }
    const proxy::EndpointSet endpoints = health_.attach("app", addresses);
    for (const auto& worker : workers_)
        worker->publish(snapshot_, {{"app", endpoints}});
}

const char* Sidecar::unfinished_work() const {
    for (const auto& worker : workers_) {
        const proxy::ClusterMetrics& cluster = snapshot_->clusters.front().metrics[worker->index()];
        if (worker->in_flight() != 0) return "exchanges in flight";
        if (worker->connections() != 0) return "client connections";
        if (cluster.in_flight->value() != 0) return "attempts in flight";
        if (cluster.pending->value() != 0) return "waiting requests";
        if (worker->budget().bytes() != 0) return "bytes in the budget";
    }
    return nullptr;
}

Sidecar::Totals Sidecar::totals() const {
    const auto value = [](const Counter* counter) { return counter != nullptr ? counter->value() : 0; };
    const proxy::ListenerEntry& listener = snapshot_->listeners.front();
    const proxy::RouteEntry& route = listener.routes.front();
    Totals out;
    for (const auto* per_worker : {&listener.unrouted, &route.metrics.front()}) {
        for (const proxy::RouteMetrics& metrics : *per_worker)
            out.exchanges += metrics.duration->count();
    }
    for (const proxy::PolicyMetrics& metrics : route.policy_metrics) {
        out.retries += value(metrics.retries);
    }
    for (const proxy::ClusterMetrics& metrics : snapshot_->clusters.front().metrics) {
        out.connect_failures += value(metrics.connect_failed) + value(metrics.connect_timeout);
        out.misdirected += value(metrics.misdirected);
        out.pipelined += value(metrics.pipeline.requests);
        out.pipeline_replays += value(metrics.pipeline.replays);
    }
    return out;
}

void Sidecar::stop() {
    for (const auto& worker : workers_)
        worker->stop([](std::size_t) {});
    main_loop_.post([this] { health_.close(); });
}

}  // namespace outrider::sim_proxy
