// Keeps idempotency keys in PostgreSQL, with the functions of schema.sql.
//
// The workers share a few connections (pool.h). The main thread has another, for the operator's queries and
// for deleting expired keys, so a request never waits behind either. Every sidecar deletes; the keys' locks
// keep them apart.
#pragma once

#include <memory>

#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// Starts connecting. A server that is absent or unusable is a problem in the status, until that changes.
std::unique_ptr<Store> make_postgres_store(const config::StoreSettings& settings, uv::Loop& main,
                                           const StoreMetrics& metrics);

}  // namespace outrider::idempotency
