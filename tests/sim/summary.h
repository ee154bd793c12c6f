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

    std::optional<std::string> violation;
    Instant ended{};  // in virtual time
    std::uint64_t events = 0, steps = 0, messages = 0, operations = 0, crashes = 0, leaders = 0, commits = 0;
    std::uint64_t changes = 0, installs = 0;
    std::uint64_t lost_leaders = 0;  // followers that were told so, truly or not
    std::uint64_t digest = 0;        // of every event: equal runs have equal digests
    // A simulator without a quorum reports these counts instead, in the same order for each seed.
    Counts counts{};
};

}  // namespace outrider::sim
