// Lists the current problems for people on call: each alert says when it began and what to do.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/time.h"
#include "proxy/admin/store_monitor.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

// Returns "1 request" or "2 requests".
std::string count_of(std::uint64_t n, const std::string& noun);

// Remembers when each alert began. Pure.
class AlertHistory {
  public:
    explicit AlertHistory(WallTime now) : well_since_(now) {}

    // Drops alerts younger than their grace, and sets `since` on the others. Sorts failing alerts first, then
    // the oldest.
    std::vector<Alert> update(std::vector<Alert> alerts, WallTime now);
    // Returns the time of the last alert. Meaningful only while update() returns no alerts.
    WallTime well_since() const { return well_since_; }

  private:
    std::map<std::string, WallTime> since_;
    WallTime well_since_;
};

// Returns this sidecar's current problems. They include `traffic`, the result of traffic_alerts().
std::vector<Alert> find_alerts(const Server& server, const std::vector<Alert>& traffic,
                               const std::vector<StoreReport>& stores, WallTime now);

}  // namespace outrider::proxy
