// Derives default bounds from the number of CPUs and the memory limit of the process. In each function,
// `memory_limit` is empty if the process has no limit.
//
// Under a memory limit a sidecar gives half to its local stores, a quarter to requests, an eighth to the log
// segment that it reads at its start, and a 32nd to the access log. The rest is for connections and the
// allocator. A limit never raises a default.
#pragma once

#include <optional>

#include "base/units.h"
#include "config/settings/settings.h"
#include "config/text/diagnostics.h"

namespace outrider::config {

// Returns runtime.workers, or if that is 0, one worker for each processor, up to kWorkersMax.
unsigned worker_count(const RuntimeSettings& runtime, unsigned processors);

// Returns how much memory the requests of all workers may hold together (base/budget.h). Without a memory
// limit, that is 128 MiB for each worker.
Bytes budget_bytes_max(unsigned workers, std::optional<Bytes> memory_limit);

// Returns how many bytes of the access log may wait for a slow reader: 64 MiB without a memory limit.
Bytes access_log_bytes_max(std::optional<Bytes> memory_limit);

// Lowers max_memory of each local store for which the file does not set it. Warns if the values in the file
// let the stores take more than three quarters of the limit.
void fit_stores(Settings& settings, std::optional<Bytes> memory_limit, Diagnostics& diagnostics);

// Returns the default of control.max_store: `preset`, but at most a third of the limit. A node of the quorum
// needs twice the size of its store, and more while it loads a snapshot.
Bytes fit_max_store(Bytes preset, std::optional<Bytes> memory_limit);

}  // namespace outrider::config
