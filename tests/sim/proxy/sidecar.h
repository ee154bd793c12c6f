// Assembles the product's workers, health checker and snapshot as Server does, but starts no thread. This is
// the only part of sim_proxy that depends on proxy/.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/uv/loop.h"
#include "proxy/health/health_checker.h"
#include "proxy/server/worker.h"
#include "proxy/telemetry/trace_exporter.h"
#include "tests/sim/proxy/network.h"
#include "tests/sim/proxy/scenario.h"

namespace outrider::sim_proxy {

class Sidecar {
  public:
    struct Totals {
        std::uint64_t exchanges = 0;  // ended and counted
        std::uint64_t retries = 0;
        std::uint64_t connect_failures = 0;
        std::uint64_t misdirected = 0;
        std::uint64_t pipelined = 0;
        std::uint64_t pipeline_replays = 0;
    };

    Sidecar(World& world, Network& network, const Scenario& scenario);

    // Each worker has a listening socket.
    const std::vector<Socket*>& listeners() const { return listeners_; }
    // Returns the name of a nonzero counter of work in progress, or null if the sidecar is idle.
    const char* unfinished_work() const;
    Totals totals() const;
    // Begins the shutdown. The world must run for another second before the sidecar is destroyed.
    void stop();

  private:
    void publish(World& world, const Scenario& scenario);

    uv::Loop main_loop_;
    Registry registry_;
    proxy::Placement placement_;
    proxy::TraceExporter traces_;
    proxy::HealthChecker health_;
    std::shared_ptr<const proxy::Snapshot> snapshot_;
    std::vector<std::unique_ptr<proxy::Worker>> workers_;
    std::vector<Socket*> listeners_;
};

}  // namespace outrider::sim_proxy
