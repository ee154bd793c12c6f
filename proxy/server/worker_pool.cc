#include "proxy/server/worker_pool.h"

#include <algorithm>
#include <utility>

#include <malloc.h>

#include "base/process_limits.h"
#include "config/resources.h"

namespace outrider::proxy {

namespace {

constexpr Duration kMemoryTrimInterval = std::chrono::seconds(10);
// With a memory limit, the memory budget is adjusted this often to the key stores' memory use.
constexpr Duration kBudgetInterval = std::chrono::milliseconds(250);

void add_endpoint_report(EndpointReport& sum, const EndpointReport& part) {
    sum.in_flight += part.in_flight;
    sum.connections += part.connections;
    sum.idle += part.idle;
    sum.requests += part.requests;
    sum.failures += part.failures;
    sum.latency_ewma_us = std::max(sum.latency_ewma_us, part.latency_ewma_us);
    sum.pipelines += part.pipelines;
    sum.pipeline_depth += part.pipeline_depth;
    sum.stalls += part.stalls;
    sum.pipelined += part.pipelined;
    sum.kept_apart += part.kept_apart;
    sum.waited_ms += part.waited_ms;
    if (sum.fallback.empty()) sum.fallback = part.fallback;
}

void add_cluster_report(std::vector<ClusterReport>& sums, const ClusterReport& part) {
    const auto sum = std::ranges::find(sums, part.name, &ClusterReport::name);
    if (sum == sums.end()) {
        sums.push_back(part);
        return;
    }

    sum->pending += part.pending;
    sum->panic |= part.panic;
    for (const EndpointReport& endpoint : part.endpoints) {
        const auto known = std::ranges::find(sum->endpoints, endpoint.id, &EndpointReport::id);
        if (known == sum->endpoints.end()) {
            sum->endpoints.push_back(endpoint);
        } else {
            add_endpoint_report(*known, endpoint);
        }
    }
}

}  // namespace

void WorkerPool::create(unsigned count, AccessLogWriter* access_log, TraceExporter& traces) {
    placement_ = std::make_unique<Placement>(count, config::budget_bytes_max(memory_limit(), Bytes{0}));
    std::vector<Worker*> peers;
    for (unsigned i = 0; i < count; ++i) {
        workers_.push_back(std::make_unique<Worker>(
            i, *placement_, access_log != nullptr ? &access_log->worker(i) : nullptr, traces.buffer(i)));
        peers.push_back(workers_.back().get());
    }
    for (auto& worker : workers_)
        worker->set_peers(peers);

    // At first, glibc returns the free end of a heap from 128 KiB on, so each body of 100 KB costs page
    // faults. Freeing a larger block raises that threshold to twice its size. Unlike mallopt(), this lets the
    // threshold go on adapting (see "dynamic mmap threshold" in mallopt(3)).
    void* volatile const block = std::malloc(1 << 20);
    std::free(block);
}

// Returns the memory of a traffic burst to the system, once most of the burst is over. The allocator would
// keep that memory, because it releases only the free space at the end of each arena. malloc_trim() locks
// each arena in turn, so skip it for a burst below `bytes_min`.
void WorkerPool::trim_after_burst(std::int64_t bytes_min) {
    Budget::Shared& budget = placement_->budget;
    const std::int64_t held = budget.bytes;
    if (budget.peak_bytes - held < std::max(bytes_min, held)) return;
    ::malloc_trim(0);
    budget.peak_bytes = held;
}

void WorkerPool::trim_memory() {
    trim_after_burst(100 * http::kConnectionBytes);
    loop_.after(kMemoryTrimInterval, [this] { trim_memory(); });
}

// Adjusts the memory budget to the key stores' current memory use. If more than half of the budget is in use,
// also returns freed memory to the system immediately, because neither another worker nor the kernel's
// buffers can use memory that one worker has freed.
void WorkerPool::fit_budget(const std::function<Bytes()>& store_memory) {
    Budget::Shared& budget = placement_->budget;
    budget.bytes_max =
        static_cast<std::int64_t>(config::budget_bytes_max(memory_limit(), store_memory()).value);
    if (budget.bytes + budget.unread_bytes > budget.bytes_max / 2) ::malloc_trim(0);
    trim_after_burst(budget.bytes_max / 8);
    loop_.after(kBudgetInterval, [this, store_memory] { fit_budget(store_memory); });
}

void WorkerPool::stop(const std::function<void(std::size_t)>& done) {
    struct Stopping {
        std::function<void(std::size_t)> done;
        std::size_t left;
        std::size_t aborted = 0;
    };
    const auto stopping = std::make_shared<Stopping>(Stopping{.done = done, .left = workers_.size()});
    for (auto& worker : workers_) {
        worker->stop([this, stopping](std::size_t aborted) {
            loop_.post([stopping, aborted] {
                stopping->aborted += aborted;
                --stopping->left;
                if (stopping->left == 0) stopping->done(stopping->aborted);
            });
        });
    }
}

bool WorkerPool::has_keyed_requests() const {
    return std::ranges::any_of(workers_, [](const auto& worker) { return worker->keyed_requests() != 0; });
}

std::vector<std::int64_t> WorkerPool::connections_by_worker() const {
    std::vector<std::int64_t> out;
    for (const auto& worker : workers_)
        out.push_back(worker->connections());
    return out;
}

std::int64_t WorkerPool::in_flight() const {
    std::int64_t sum = 0;
    for (const auto& worker : workers_)
        sum += worker->in_flight();
    return sum;
}

void WorkerPool::collect_traffic(std::function<void(TrafficReport)> done) {
    struct Collection {
        std::function<void(TrafficReport)> done;
        std::vector<WorkerTraffic> parts{};
    };
    const auto collection = std::make_shared<Collection>(Collection{.done = std::move(done)});
    for (auto& worker : workers_) {
        worker->report_traffic([this, collection](WorkerTraffic part) {
            loop_.post([this, collection, part = std::move(part)]() mutable {
                collection->parts.push_back(std::move(part));
                if (collection->parts.size() < workers_.size()) return;
                // A worker may hold the last reference to the collection, but the callback must be destroyed
                // on this thread.
                const auto finish = std::exchange(collection->done, nullptr);
                finish(merge_traffic(std::move(collection->parts)));
            });
        });
    }
}

void WorkerPool::collect_reports(std::function<void(WorkerReport)> done) {
    auto left = std::make_shared<std::size_t>(workers_.size());
    auto sum = std::make_shared<WorkerReport>();
    auto finished = std::make_shared<std::function<void(WorkerReport)>>(std::move(done));
    for (auto& worker : workers_) {
        worker->report([this, left, sum, finished](WorkerReport part) {
            loop_.post([left, sum, finished, part = std::move(part)] {
                for (const ClusterReport& cluster : part.clusters)
                    add_cluster_report(sum->clusters, cluster);
                --*left;
                if (*left == 0) (*finished)(std::move(*sum));
            });
        });
    }
}

void WorkerPool::collect_budget(Samples& samples) const {
    double bytes = 0;
    double sockets = 0;
    double evicted = 0;
    for (const auto& worker : workers_) {
        bytes += static_cast<double>(worker->budget().bytes());
        sockets += static_cast<double>(worker->budget().sockets());
        evicted += static_cast<double>(worker->evicted());
    }
    samples.gauge("memory_budget_used_bytes",
                  "Memory used by connections and requests, including their socket buffers.", bytes);
    samples.gauge("memory_budget_max_bytes", "The limit of memory_budget_used_bytes.",
                  static_cast<double>(placement_->budget.bytes_max.load()));
    samples.gauge("memory_budget_sockets", "Upstream sockets in use by requests.", sockets);
    samples.counter("stalled_requests_evicted_total",
                    "Requests from slow clients that were aborted to free memory or file descriptors.",
                    evicted);
    placement_->idle_evictions.collect(samples);
}

}  // namespace outrider::proxy
