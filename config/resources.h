// Derives default bounds from the CPUs and the memory limit of the process. Pure.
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

unsigned worker_count(const RuntimeSettings& runtime, unsigned processors);

// Bounds the memory that the requests of all workers hold (base/budget.h).
Bytes budget_bytes_max(unsigned workers, std::optional<Bytes> memory_limit);
// Bounds the access-log lines that wait for a slow reader.
Bytes access_log_bytes_max(std::optional<Bytes> memory_limit);

// Lowers each max_memory that the file does not set. Warns if the stores may still outgrow the limit.
void fit_stores(Settings& settings, std::optional<Bytes> memory_limit, Diagnostics& diagnostics);

// Lowers the default of control.max_store. A node needs twice its store, and more while it loads a snapshot.
Bytes fit_max_store(Bytes preset, std::optional<Bytes> memory_limit);

}  // namespace outrider::config
