// Owns the workers and what they share: it starts and stops them, sums their counts and reports, and keeps
// the memory budget up to date. Runs on the main thread.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "proxy/server/worker.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

class WorkerPool {
  public:
    // `loop` is the main loop, and must outlive the pool.
    explicit WorkerPool(uv::Loop& loop) : loop_(loop) {}

    // Creates the workers, without starting their threads. Call it once, before the functions below.
    // `access_log` is null if the log is off. It and `traces` must outlive the workers.
    void create(unsigned count, AccessLogWriter* access_log, TraceExporter& traces);

    // The vector's address stays the same from the pool's construction on.
    const std::vector<std::unique_ptr<Worker>>& all() const { return workers_; }
    unsigned size() const { return static_cast<unsigned>(workers_.size()); }
    Placement& placement() { return *placement_; }

    // Each of these two runs at once, and then periodically. `store_memory` returns the key stores' use.
    void trim_memory();
    void fit_budget(const std::function<Bytes()>& store_memory);

    // Stops all workers. `done` runs later with the number of aborted requests.
    void stop(const std::function<void(std::size_t aborted)>& done);

    // Destroys the workers, whose threads must have been joined.
    void clear() { workers_.clear(); }

    std::int64_t connections() const {
        return placement_->budget.client_connections.load(std::memory_order_relaxed);
    }

    std::vector<std::int64_t> connections_by_worker() const;
    std::int64_t in_flight() const;

    // Returns true while any worker has WorkerContext::keyed_requests().
    bool has_keyed_requests() const;

    // Sums the workers' reports by endpoint. `done` runs later, on the main thread.
    void collect_reports(std::function<void(WorkerReport)> done);

    // Collects the workers' paths and requests in flight. `done` runs later, on the main thread.
    void collect_traffic(std::function<void(TrafficReport)> done);

    void collect_budget(Samples& samples) const;

  private:
    void trim_after_burst(std::int64_t bytes_min);

    uv::Loop& loop_;
    std::unique_ptr<Placement> placement_;
    std::vector<std::unique_ptr<Worker>> workers_;
};

}  // namespace outrider::proxy
