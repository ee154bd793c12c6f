// Derives the alerts that follow from the requests of the last minute. Pure.
//
// An id begins with "traffic " if chance can raise the alert at one sidecar alone. The judge of a rollout
// skips those alerts, because it weighs the same requests itself.
#pragma once

#include <string>
#include <vector>

#include "proxy/admin/alerts.h"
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

}  // namespace outrider::proxy
