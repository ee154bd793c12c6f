// Replaces std::ranges::contains, which the standard library has only from C++23 on.
#pragma once

#include <functional>

namespace outrider {

// Returns whether an element of `range` equals `value`. The search is linear.
// `projection` chooses the part of each element that is compared, such as &Route::name.
template <typename Range, typename Value, typename Projection = std::identity>
constexpr bool contains(const Range& range, const Value& value, Projection projection = {}) {
    for (const auto& element : range) {
        if (std::invoke(projection, element) == value) return true;
    }
    return false;
}

}  // namespace outrider
