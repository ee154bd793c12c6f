// Finds the alerts about a store of idempotency keys, for find_alerts().
#pragma once

#include <vector>

#include "proxy/admin/store_monitor.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

// Appends alerts to `out` if the store fails, may lose keys, is running out of room, or has unknown keys.
// store_monitor.h defines that term.
void add_store_alerts(std::vector<Alert>& out, const StoreReport& store);

}  // namespace outrider::proxy
