// Makes the store that a [store.NAME] describes.
#pragma once

#include <memory>
#include <string>

#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// Call this on the main thread. A log is recovered before it returns; a server is connected later.
Result<std::shared_ptr<Store>> open_store(const config::StoreSettings& settings, uv::Loop& main_loop,
                                          const StoreMetrics& metrics);

// Returns the metrics that the thread of `shard` writes. The last shard belongs to the main thread and the
// store's own thread. Each cell of a store has one writer.
StoreMetrics store_metrics(Registry& registry, const std::string& store, unsigned shard);
// Returns the histogram that the store's own thread writes, for a store with a log.
Histogram* wal_sync_histogram(Registry& registry, const std::string& store, unsigned shard);

}  // namespace outrider::idempotency
