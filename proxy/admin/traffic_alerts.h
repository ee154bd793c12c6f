// Derives the alerts that follow from the requests of the last minute. Pure.
//
// An id begins with "traffic " if chance can raise the alert at one sidecar alone. The judge of a rollout
// skips those alerts, because it weighs the same requests itself.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "proxy/admin/alerts.h"
#include "proxy/telemetry/path_table.h"
#include "proxy/telemetry/traffic_minute.h"

namespace outrider::proxy {

struct RouteMinute {
    std::string listener;
    std::string name;       // on the page
    bool unrouted = false;  // stands for OutcomeTable::kNoRoute
    TrafficCounts counts{};
};

// Further alerts become one, so that an outage of a thousand routes stays readable.
inline constexpr std::size_t kTrafficAlertsMax = 20;

std::vector<Alert> traffic_alerts(std::vector<RouteMinute> routes);

// Warns when ten requests are overdue (path_table.h), and names their paths. The requests of all paths count
// together, because an application that hangs as a whole spreads them over many.
std::optional<Alert> overdue_alert(std::vector<PathReport> paths);

}  // namespace outrider::proxy
