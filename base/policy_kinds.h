// The choices that a setting makes and a pure core obeys. They are here because config/ and the pure cores
// may not include each other. docs/reference/configuration.md explains each value.
#pragma once

#include <cstdint>

namespace outrider {

enum class BalancerKind : std::uint8_t { kRoundRobin, kLeastRequest, kMaglev };
enum class BatchFormat : std::uint8_t { kJsonArray, kNdjson, kJsonRpc, kJsonField, kLines, kInflux };
enum class InFlightPolicy : std::uint8_t { kWait, kConflict };

}  // namespace outrider
