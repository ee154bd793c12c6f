// Finds the range of [route.ranges] to which a request's key belongs. A range includes its own start, and
// ends before the next start, in byte order.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <algorithm>
#include <cstddef>
#include <span>
#include <string>
#include <string_view>

#include "base/check.h"

namespace outrider::filters {

// Returns the index of the last start not above the key. `starts` must be in byte order and begin with "".
inline std::size_t range_of(std::span<const std::string> starts, std::string_view key) {
    require(!starts.empty() && starts.front().empty(), "every key has a range");
    return static_cast<std::size_t>(std::upper_bound(starts.begin(), starts.end(), key) - starts.begin()) - 1;
}

}  // namespace outrider::filters
