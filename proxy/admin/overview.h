// Builds the overview that the admin UI shows: current problems and when they began, the last hour of
// traffic, routes and clusters.
//
// Runs on the main thread. Every 5 s it samples counters that the workers keep anyway. The admin UI can
// therefore show history as soon as it is opened, at no cost to requests.
//
// The history takes 12 KB (a TrafficHour) for each charted route, and about 4 KB more for each busy route.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "proxy/admin/admin.h"
#include "proxy/alerts/alerts.h"
#include "proxy/alerts/control_plane_probe.h"
#include "proxy/alerts/recovery_watch.h"
#include "proxy/alerts/silent_endpoints.h"
#include "proxy/alerts/store_monitor.h"
#include "proxy/telemetry/traffic_hour.h"
#include "proxy/telemetry/traffic_minute.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

struct WorkerReport;

class Overview {
  public:
    // Only this many routes get a chart of their own.
    static constexpr std::size_t kRoutesMax = 50;

    // Starts sampling. The object must live until the server's loop has stopped.
    explicit Overview(Server& server);

    // Selects the points of the hour's charts. With many routes, they make up most of the JSON.
    struct Points {
        // Only the points with a higher number are included. 0 selects all points.
        std::int64_t after = 0;

        // If this is false, only the sum over all routes is included.
        bool of_routes = true;
    };

    // Builds the JSON of /overview. `done` runs later on the main thread, when all workers have reported.
    void collect(Points points, const std::function<void(Json)>& done);

    // Returns the present alerts, worst first.
    std::vector<Alert> alerts();

    // Closes the connections to the control plane. The loop must run one more turn afterwards.
    void close() { control_plane_probe_.reset(); }

  private:
    // Takes the sample of every 5 s, and schedules the next one.
    void sample();
    void sample_routes(Instant now);
    std::vector<PathReport> paths_for_overdue_alert() const;
    Json all_routes_json() const;
    Json hour_json(Points points) const;
    Json overview_json(const WorkerReport& report, Points points);

    Server& server_;

    // The key is the route's name in the admin UI, or "" for all requests.
    std::map<std::string, TrafficHour> hours_;

    std::map<OutcomeTable::Key, TrafficMinute> minutes_;
    std::map<OutcomeTable::Key, RecoveryWatch> recoveries_;
    std::set<std::string> recovered_routes_;                // as of the last sample
    TrafficMinute minute_;                                  // of all requests
    std::vector<Alert> traffic_alerts_;                     // as of the last sample
    TrafficReport traffic_;                                 // renewed by samples and pages
    std::optional<ControlPlaneProbe> control_plane_probe_;  // created by the first collect()
    // Marks the point of the charts at which a new configuration was first seen.
    struct Reload {
        std::int64_t point;
        std::uint64_t generation;
    };

    std::vector<Reload> reloads_;   // of the last hour
    std::uint64_t generation_ = 1;  // as of the last sample
    StoreMonitor stores_;
    SilentEndpoints silent_endpoints_;
    AlertHistory history_;
};

}  // namespace outrider::proxy
