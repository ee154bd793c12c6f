// Defines the one fixed time of an idempotency key, which both validation and the request path need.
#pragma once

#include "base/time.h"

namespace outrider::config {

// The owner of a key awaits its response for this long after the route's timeout. The key cannot expire
// earlier, whatever its TTL.
inline constexpr Duration kLateResponseTime = std::chrono::seconds(60);

}  // namespace outrider::config
