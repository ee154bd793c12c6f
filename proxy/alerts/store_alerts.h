// Finds the alerts about a key store, for find_alerts().
#pragma once

#include <vector>

#include "config/settings/settings.h"
#include "proxy/alerts/store_monitor.h"
#include "proxy/server/store_move.h"
#include "proxy/telemetry/alert.h"
#include "proxy/telemetry/path_table.h"

namespace outrider::proxy {

// Returns a line for each of the five paths that have written the most to `store` through this sidecar in the
// last hour. The alerts about a store's capacity show these lines.
std::vector<std::string> largest_paths(const std::string& store, const config::Settings& settings,
                                       std::vector<PathReport> paths);

// Appends alerts to `out` if the store fails, may lose keys, is running out of space, or has keys with an
// unknown outcome (store_monitor.h).
void add_store_alerts(std::vector<Alert>& out, const StoreReport& store);

// Says whether, or from when on, a previous_store can be removed.
Alert move_alert(const StoreMove::Progress& move);

}  // namespace outrider::proxy
