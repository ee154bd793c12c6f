// Decides which instances of a service stay in a cluster, when the registry or gossip says who is there. Pure.
//
// An instance that says "not ready" leaves at once. An instance that vanishes while it is ready is *lost*: its registration expired, or
// members took it for dead. When many are lost together, the messenger is more likely broken than the instances.
//
// Invariants:
//   * Within a minute, losses alone remove at most half of the endpoints
//   * The other lost endpoints stay until they fail, or until as many ready instances have taken their place
//   * A lost endpoint that fails goes even if it is the last one: another service may get its address
#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::policy {

// Maps "ip:port" to whether the instance at that address is ready.
using Instances = std::map<std::string, bool>;

class Roster {
  public:
    // `listed`: all instances that the source knows now. `failing`: the endpoints that this sidecar found unhealthy itself.
    void update(Instant now, const Instances& listed, const std::set<std::string>& failing);
    // Sorted.
    std::vector<std::string> endpoints() const;
    // Counts the lost endpoints that are still in use.
    std::size_t spared() const;

  private:
    std::map<std::string, bool> endpoints_;   // true: lost, and spared
    std::map<std::string, Instant> removed_;  // the last minute's losses
};

}  // namespace outrider::policy
