// Keeps idempotency keys in a Redis deployment that many sidecars share: a single server, a master managed by
// Sentinel, or a Redis Cluster.
//
// The guarantees of ../store.h hold only while Redis keeps what it has acknowledged. Redis can lose data:
//   * Replication is asynchronous, so a failover may lose the last claims and responses. Those keys are
//     absent, and a duplicate executes again. wait_replicas prevents that while a replica with the key can be
//     promoted.
//   * appendfsync decides what is on disk: everything ("always"), all but the last second ("everysec"), or
//     the last snapshot (no AOF). A killed and restarted Redis may have lost claims in flight.
//   * Every maxmemory-policy except noeviction evicts keys.
// The store's status reports these risks (redis/info.h), and also reports a store that has come back empty. A
// new store is refused on a server that evicts keys or has no AOF (redis/format.h). If you cannot accept
// that, use kind = "log" and one sidecar per service, or make the service idempotent.
#pragma once

#include <memory>

#include "config/settings/settings.h"
#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

// Creates a store of kind redis, which starts connecting. Call this on the thread of `main`, to which
// `metrics` belong. The call cannot fail: the store's status reports an unreachable or unusable server.
std::unique_ptr<Store> make_redis_store(const config::StoreSettings& settings, uv::Loop& main,
                                        const StoreMetrics& metrics);

}  // namespace outrider::idempotency
