// Decides when a name is resolved again, and which endpoints apply meanwhile. Pure: DNS results and `now`
// come in, the next refresh time comes out. The shell arms the timer and calls the resolver.
//
// A long TTL is not trusted: Docker announces 600 s, and gives a container's address to another one at once.
//
// Invariants
//   * A name is resolved every 5 s, or after its TTL if that is shorter, but at most once a second.
//   * The pause is one second while the name is missing or has no healthy endpoint, and once after an
//     endpoint has become unhealthy. So an address that never works causes no further lookups.
//   * A failure of DNS removes no endpoint. A missing name loses its endpoints after 30 s, because another
//     service may get their addresses. Those that were unhealthy since the last result go at once.
//   * endpoints() holds "ip:port", sorted and without duplicates. So a server that rotates its records
//     changes nothing.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::policy {

class DnsRefresh {
  public:
    // These two return true if endpoints() has changed. An empty result counts as a missing name.
    bool on_resolved(Instant now, std::vector<std::string> endpoints, Duration ttl);
    bool on_missing(Instant now);
    // No server has said whether the name exists.
    void on_failure(Instant now);
    // Takes the cluster's endpoints that refuse connections or fail their checks.
    void set_unhealthy(const std::set<std::string>& of_cluster);

    // Returns when to resolve again.
    Instant next() const;
    // Returns the last good endpoints, or none before the first result.
    const std::vector<std::string>& endpoints() const { return endpoints_; }

  private:
    Instant last_lookup_{};
    Duration pause_{};
    std::vector<std::string> endpoints_;
    std::set<std::string> unhealthy_;
    std::set<std::string> doubtful_;  // unhealthy since the last result
    std::optional<Instant> missing_since_;
};

}  // namespace outrider::policy
