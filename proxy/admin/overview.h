// Builds the admin overview: current problems and when they began, the last hour, routes and clusters.
//
// Runs on the main thread. Every 5 s it samples counters that the workers keep anyway. So the page shows
// history as soon as it is opened, at no cost to requests.
//
// Memory: 14 KB a route (TrafficHour) for the first kRoutesMax routes, 0.7 MB at most.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <vector>

#include "proxy/admin/admin.h"
#include "proxy/admin/alerts.h"
#include "proxy/admin/store_monitor.h"
#include "proxy/telemetry/traffic_hour.h"

namespace outrider::proxy {

struct WorkerReport;

class Overview {
  public:
    static constexpr std::size_t kRoutesMax = 50;

    explicit Overview(Server& server);

    // Includes the points of the hour whose number is above `after`; 0 includes all of them.
    void collect(std::int64_t after, const std::function<void(Json)>& done);

    // Returns the present alerts, worst first.
    std::vector<Alert> alerts();

    // Builds the HTML page. It embeds `overview` twice: as data for its script, and as tables for a browser
    // without scripts.
    static AdminReply page(const Json& overview);

  private:
    void sample();
    Json hour_json(std::int64_t after) const;
    Json overview_json(const WorkerReport& report, std::int64_t after);

    Server& server_;
    // The key is the route's name on the page, or "" for all requests.
    std::map<std::string, TrafficHour> hours_;
    struct Reload {
        std::int64_t point;
        std::uint64_t generation;
    };
    std::vector<Reload> reloads_;  // of the last hour
    std::uint64_t generation_ = 0;
    StoreMonitor stores_;
    AlertHistory history_;
};

}  // namespace outrider::proxy
