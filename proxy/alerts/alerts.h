// Finds the sidecar's current problems, which the overview shows to on-call engineers. Each alert says when
// it began and what to do. docs/alerts.md lists all alerts.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/time.h"
#include "proxy/alerts/store_monitor.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

class Server;

// Remembers when each alert began. An alert that is missing from one update begins anew.
class AlertHistory {
  public:
    explicit AlertHistory(WallTime now) : healthy_since_(now) {}

    // Takes all current alerts, and returns those that have lasted for their grace, with `since` set.
    // Failing alerts come first, and then older ones before newer ones.
    std::vector<Alert> update(std::vector<Alert> alerts, WallTime now);

    // Returns when update() last returned an alert, or the time of construction if it never has.
    WallTime healthy_since() const { return healthy_since_; }

  private:
    std::map<std::string, WallTime> since_;
    WallTime healthy_since_;
};

inline constexpr std::size_t kDetailsMax = 10;

// Cuts an alert's details to `count` lines, and then adds a line that says how many are missing.
std::vector<std::string> first_lines(std::vector<std::string> lines, std::size_t count = kDetailsMax);

// Adds the gauge outrider_alert to a scrape. An id holds only names from the configuration, so no client can
// add a series.
void collect_alerts(const std::vector<Alert>& alerts, Samples& samples);

// Returns this sidecar's current problems, unsorted. `traffic` is the result of traffic_alerts(), and is
// included. The function reads the configuration file, to see whether it has changed.
std::vector<Alert> find_alerts(const Server& server, const std::vector<Alert>& traffic,
                               const std::vector<StoreReport>& stores, WallTime now);

}  // namespace outrider::proxy
