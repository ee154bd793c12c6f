// Holds the result of one simulated seed.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"

namespace outrider::sim {

struct Summary {
    using Counts = std::vector<std::pair<std::string_view, std::uint64_t>>;

    // The first violated invariant, as a sentence. A seed without one has passed.
    std::optional<std::string> violation;

    Instant ended{};  // in virtual time
    std::uint64_t events = 0, steps = 0, messages = 0, operations = 0, crashes = 0, leaders = 0, commits = 0;

    // These count the changes of membership, and the installed snapshots.
    std::uint64_t changes = 0, installs = 0;

    // Counts how often a follower lost its connection to the leader.
    std::uint64_t lost_leaders = 0;

    // A hash of all events. Equal runs have equal digests.
    std::uint64_t digest = 0;

    // A simulator without a control plane reports these counters instead, in the same order for each seed.
    Counts counts{};
};

}  // namespace outrider::sim
