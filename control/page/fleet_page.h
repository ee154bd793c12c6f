// Renders the fleet as the quorum's page, worst first (docs/recipes/fleet.md). Pure.
//
// The HTML is complete without scripts. Its script only fetches the page again.
//
// Invariants:
//   * Every text from a key or a peer passes escaped().
//   * The page has at most kFleetPageBytesMax. It says what it leaves out, and that is the healthiest part.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "base/page/page.h"
#include "base/time.h"
#include "control/rollout/fleet.h"

namespace outrider::page {

extern const char* const kFleetScript;  // fleet_page.js

inline constexpr std::size_t kFleetPageBytesMax = std::size_t{4} << 20;

// Holds what the node knows about itself, and what the request asked for.
struct FleetContext {
    std::string node{};
    std::string outrider{};  // the program's version
    WallTime now{};
    std::string leader{};    // empty: none is known
    std::string obstacle{};  // why the node is not ready
    std::vector<std::string> silent_voters{};
    bool incomplete = false;  // not all keys were read
    std::string prefix{};     // of ?prefix=, or empty
    std::string service{};    // of ?service=, or empty
};

Document fleet_page(const rollout::Fleet& fleet, const FleetContext& context, std::string_view nonce);

// Combines the fleets of several prefixes, worst first. With more than one prefix, a service's name begins
// with its prefix. Unless `service` is empty, only the service of that name is kept.
rollout::Fleet fleet_of_prefixes(const std::vector<std::string>& prefixes, const rollout::TxnResult& keys,
                                 const std::string& service);

}  // namespace outrider::page
