// Says which guardrails are lost when one set of routes and clusters replaces another
// in a rollout (docs/reference/rollouts.md) or a reload. Pure.
//
// The comparison follows requests, not route names. It looks at each pair of an old and a new route that can
// get the same request, so it notices routes that are added, reordered, widened or removed.
//
// Invariants:
//   * A reason is a constant text. It quotes no value, since a value may come from an environment variable.
//   * The work is bounded. Beyond the bound, a guardrail counts as lost.
#pragma once

#include <cstddef>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "config/settings/settings.h"

namespace outrider::config {

// These are the words of `--allow`.
inline constexpr std::string_view kCallers = "callers";  // more clients may call
inline constexpr std::string_view kKeys = "keys";        // a retry could run twice
inline constexpr std::string_view kRanges = "ranges";    // a key gets another shard

// Says whether two versions that differ in this guardrail must not run side by side.
constexpr bool needs_now(std::string_view guardrail) {
    return guardrail != kCallers;
}

struct Weakening {
    std::string_view guardrail;
    std::size_t before = 0;            // index of the old route
    std::optional<std::size_t> after;  // the route that gets its requests
    std::string_view reason;           // continues "route 'pay' ..."
};

// Returns at most one entry for each guardrail and old route. Only routes and clusters are compared.
std::vector<Weakening> weakenings(const Settings& before, const Settings& after);

// Returns the guardrails that occur in `found`, sorted and each once.
std::vector<std::string> guardrails_of(const std::vector<Weakening>& found);

// Spells each endpoint in one way. Another DNS name for the same machine counts as another endpoint.
std::set<std::string> endpoints_of(const ClusterSettings& cluster, const NodeSettings& node);

}  // namespace outrider::config
