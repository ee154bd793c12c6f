// Load balancing: picks the endpoint of a cluster that takes the next request. Pure: no clock, no sockets;
// the same endpoints, loads and random seed give the same choices.
//
// A balancer is built once per endpoint set and worker, and discarded when the set changes. pick() never
// allocates and is not thread-safe.
//
// Common rules
//   * pick() returns an index into the vector the balancer was made from, and only one with usable(i).
//   * pick() returns nothing exactly when no endpoint is usable.
//   * An unusable endpoint's share is spread over the others, never heaped on its neighbour. Maglev spreads
//     the share by key, so that equal keys stay together.
//
// With all endpoints usable, pick() takes a few nanoseconds, whatever their number.
//
// Round robin    The endpoints take turns. The first turn is random, so that workers do not move in lockstep.
// Least request  Power of two choices (Mitzenmacher 2001): two different endpoints are drawn. The lower cost
//                wins, or the first endpoint on a tie.
// Maglev         Consistent hashing by Eisenbud et al., "Maglev" (NSDI 2016), section 3.4. Removing an
//                endpoint moves its own keys, and a few per cent of the others. The table grows at
//                kMaglevSmallEndpoints and kMaglevLargeEndpoints; a set that crosses such a step is
//                reshuffled once. The table does not depend on the order of the endpoints, so every worker
//                and every sidecar maps keys alike.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/policy_kinds.h"
#include "base/random.h"
#include "base/time.h"
#include "filters/routing/usable.h"

namespace outrider::policy {

// One worker's view of an endpoint's load. The caller maintains it.
struct EndpointLoad {
    std::uint32_t in_flight = 0;
    double latency_ewma_us = 0;  // from ewma_update(); 0: no sample
};

class Balancer {
  public:
    Balancer() = default;
    Balancer(const Balancer&) = delete;
    Balancer& operator=(const Balancer&) = delete;
    virtual ~Balancer() = default;

    // `hash` is the request's key hash (key_hash()), for Maglev; 0 = the request has
    // no key, and then Maglev chooses at random. `load` has one entry per endpoint; only least request
    // reads it, the others accept an empty one.
    virtual std::optional<std::size_t> pick(std::uint64_t hash, const std::vector<EndpointLoad>& load,
                                            Usable usable, Random& random) = 0;
};

// `ids` are the endpoints' stable identities, "ip:port".
std::unique_ptr<Balancer> make_balancer(BalancerKind kind, const std::vector<std::string>& ids);

// The hash of a request's key for Maglev: XXH3, 64 bits, never 0. Not for anything
// an attacker must not predict.
std::uint64_t key_hash(std::string_view key);

// ---- Least request ----------------------------------------------------------------------------------------

// Latencies below this are alike: at loopback and rack distances their differences are noise.
inline constexpr double kLatencyFloorUs = 1000;

// One draw in this many skips the comparison, so that an endpoint that was slow once still gets the
// request that shows it has recovered (its average moves only with samples).
inline constexpr std::uint64_t kExploreOneIn = 64;

// cost = (in_flight + 1) * max(latency_ewma, kLatencyFloorUs), the usual peak EWMA cost
//
// An endpoint without a sample is judged on in_flight alone: it borrows the other's latency. Neither a flood
// towards a new endpoint nor a boycott of it follows.
double least_request_cost(const EndpointLoad& endpoint, const EndpointLoad& other);

// A latency average with peak sensitivity (Finagle's and Linkerd's peak EWMA): a sample above the
// average replaces it at once, a lower one pulls it down with weight 1 - exp(-dt / kEwmaDecay),
// where dt is the time since the previous sample. old_us == 0 takes the sample. Units:
// microseconds. Never returns 0 or less.
inline constexpr Duration kEwmaDecay = std::chrono::seconds(10);
double ewma_update(double old_us, double sample_us, Duration dt);

// ---- Bounds -----------------------------------------------------------------------------------------------

inline constexpr std::size_t kMaglevSmallEndpoints = 16;
inline constexpr std::size_t kMaglevLargeEndpoints = 6553;
// The table sizes are primes, because section 3.4 needs skips coprime to M.
inline constexpr std::size_t kMaglevTableSmall = 4093;
inline constexpr std::size_t kMaglevTable = 65537;
inline constexpr std::size_t kMaglevTableLarge = 655373;

}  // namespace outrider::policy
