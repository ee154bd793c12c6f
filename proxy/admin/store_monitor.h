// Polls the stores of idempotency keys for the gauges, the alerts and the log. Runs on the main thread.
//
// Only its store knows that a key has become unknown, because the key's sidecar may be dead. So the monitor
// asks the store, and every sidecar of a shared store reports the same keys.
//
// Invariants
//   * A store has at most one request for its status and one listing outstanding.
//   * A store whose status has not come for 15 s is reported as failing.
//   * A store that cannot count its unknown keys keeps its last count, so an outage clears no alert.
//   * A poll reads about 1,000 unknown keys at most, and logs at most 20 of them.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/time.h"
#include "filters/idempotency/store.h"
#include "proxy/admin/admin_reply.h"

namespace outrider::proxy {

class Stores;

// What the last poll of one store has found.
struct StoreReport {
    std::string name;
    idempotency::StoreStatus status{};
    std::vector<idempotency::KeyView> unknown_keys{};  // at most ten, newest first
};

class StoreMonitor {
  public:
    void poll(const Stores& stores, Instant now);
    // Leaves out the stores whose first poll has not ended, and those that are closed.
    std::vector<StoreReport> reports() const;
    void collect(Samples& samples) const;

  private:
    struct Polled;
    // A store's callback shares the state, because stores outlive the monitor.
    std::map<std::string, std::shared_ptr<Polled>> stores_;
};

// Rounds down to one unit, as in "5 hours".
std::string rough_duration(Duration duration);
// Returns "at this rate the store is full in 5 hours; it needs 19 GB for its window".
std::string forecast_text(const idempotency::Shortage& shortage);

// Builds one store's element of /idempotency.
Json store_json(const std::string& name, const idempotency::StoreStatus& status, WallTime now);

}  // namespace outrider::proxy
