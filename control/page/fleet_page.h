// Renders the control plane's web page, which shows the "fleet": all services and their sidecars. The least
// healthy services come first (docs/alerts.md). Pure.
//
// The HTML is complete without scripts. Its script only fetches the page again.
//
// Invariants:
//   * Every string that comes from a key or a peer is passed through escaped().
//   * The page has at most kFleetPageBytesMax. It omits the healthiest part first, and says so.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "base/page/page.h"
#include "base/time.h"
#include "control/rollout/fleet.h"

namespace outrider::page {

// The build embeds fleet_page.js as this text.
extern const char* const kFleetScript;

inline constexpr std::size_t kFleetPageBytesMax = std::size_t{4} << 20;

// Holds what the node knows about itself, and what the request asked for.
struct FleetContext {
    std::string node{};
    std::string outrider{};  // the program's version
    WallTime now{};

    // The name of the control plane's leader, or "" if none is known.
    std::string leader{};

    // The reason why this node is not ready, or "" if it is ready.
    std::string obstacle{};

    // The names of the voters to which this node has no connection.
    std::vector<std::string> silent_voters{};

    bool incomplete = false;  // not all keys were read

    // These are the query parameters ?prefix= and ?service=, or "" where they are absent.
    std::string prefix{};
    std::string service{};
};

// Returns the page and its Content-Security-Policy. `nonce` admits the page's own script and style, and
// must be unpredictable.
Document fleet_page(const rollout::Fleet& fleet, const FleetContext& context, std::string_view nonce);

// Combines the fleets of several prefixes, worst first. With more than one prefix, a service's name begins
// with its prefix. Unless `service` is empty, only the service of that name is kept.
rollout::Fleet fleet_of_prefixes(const std::vector<std::string>& prefixes, const rollout::TxnResult& keys,
                                 const std::string& service);

}  // namespace outrider::page
