// Defines the enums that both the settings and the algorithms need, because config/ and the algorithms may
// not include each other. docs/settings/README.md explains each value.
#pragma once

#include <cstdint>

namespace outrider {

// Selects how a cluster picks an endpoint.
enum class BalancerKind : std::uint8_t { kRoundRobin, kLeastRequest, kMaglev };

// Selects how the bodies of several requests are combined into one.
enum class BatchFormat : std::uint8_t { kJsonArray, kNdjson, kJsonRpc, kJsonField, kLines, kInflux };

// Selects what happens to a request while another request with its idempotency key is in flight.
enum class InFlightPolicy : std::uint8_t { kWait, kConflict };

}  // namespace outrider
