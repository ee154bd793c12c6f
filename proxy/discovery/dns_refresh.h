// Decides when a name is resolved again, and which endpoints apply meanwhile. Pure: DNS results and `now`
// come in, the next refresh time comes out. The shell arms the timer and calls the resolver.
//
// Invariants
//   * A failure never removes endpoints: the last good ones stay until a result replaces them. "Not found" is
//     a failure too. When a name vanishes (a deployment scaled to zero, a broken zone), health checks decide.
//   * An empty result is treated as a failure.
//   * endpoints() holds "ip:port", sorted and without duplicates. So a server that rotates its records
//     changes nothing.
//   * After a result, next - now = ttl, clamped to [kTtlMin, kTtlMax].
//   * After n consecutive failures, next - now is uniform in [max(kBackoffMin, cap / 2), cap] with cap =
//     min(kBackoffMax, 2^n * kBackoffMin). That gives 1-2 s, 2-4, 4-8, 8-16, then 15-30. The jitter
//     keeps a fleet from querying a recovering server in lockstep.
//   * While all endpoints are unhealthy, the name has probably moved, so it is resolved early. The pause
//     after a lookup is then 125-250 ms, and doubles up to 1-2 s. So a request that is held for 5 s sees at
//     least two lookups.
#pragma once

#include <set>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/time.h"

namespace outrider::policy {

class DnsRefresh {
  public:
    struct Step {
        Instant next;          // when to resolve again
        bool changed = false;  // endpoints() changed: rebuild the balancer
    };

    Step on_resolved(Instant now, std::vector<std::string> endpoints, Duration ttl, Random& random);
    Step on_failure(Instant now, Random& random);

    // Returns when to resolve again, if these endpoints refuse connections or fail their checks.
    Instant next(const std::set<std::string>& unhealthy) const;

    // Returns the last good endpoints, or none before the first result.
    const std::vector<std::string>& endpoints() const { return endpoints_; }

  private:
    Instant plan(Instant now, Duration wait, Random& random);

    Instant due_{};
    Instant early_{};
    unsigned early_lookups_ = 0;  // in a row
    std::vector<std::string> endpoints_;
    std::uint32_t failures_ = 0;  // in a row
};

}  // namespace outrider::policy
