// Derives alerts from the requests of the last minute, which Overview has counted. The functions
// keep no state.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "proxy/alerts/alerts.h"
#include "proxy/alerts/recovery_watch.h"
#include "proxy/telemetry/eviction_counts.h"
#include "proxy/telemetry/path_table.h"
#include "proxy/telemetry/traffic_minute.h"

namespace outrider::proxy {

// Holds one route's counts for the last minute.
struct RouteMinute {
    std::string listener;
    std::string name;       // as in the admin UI
    bool unrouted = false;  // stands for OutcomeTable::kNoRoute
    TrafficCounts counts{};
    std::string label{};  // the route in metrics
    OutageState outage = OutageState::kNotOver;

    // These name the latest requests that counts.unmarked and counts.early_marks have counted.
    std::optional<std::string> last_unmarked{};
    std::optional<std::string> last_early_mark{};
};

// The last alert summarises all further ones, so that an outage of a thousand routes stays readable.
inline constexpr std::size_t kTrafficAlertsMax = 20;

// Returns at most kTrafficAlertsMax alerts. Those of the routes with the most failures come first.
std::vector<Alert> traffic_alerts(std::vector<RouteMinute> routes);

// Returns an alert that names the paths with overdue requests (path_table.h), or nullopt. The alert needs ten
// such requests. One is enough if its client gave up, and no request has succeeded in the last minute. All
// paths count together, because a service that hangs as a whole affects many paths.
std::optional<Alert> overdue_alert(std::vector<PathReport> paths);

// Returns a critical alert if the clients of a route's latest requests have all given up. This notices a
// frozen service whose clients time out before their requests are overdue, even in a minute that began well.
// It uses the paths, because a route counts a request with an idempotency key only when the service has
// finished it.
std::optional<Alert> frozen_alert(const std::vector<PathReport>& paths);

// Returns an alert that names the clients and routes with the most evictions, or nullopt if there was none.
std::optional<Alert> eviction_alert(const EvictionCounts& evictions);

}  // namespace outrider::proxy
