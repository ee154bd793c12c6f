// Finds routes that never match, because an earlier route matches all their requests.
#pragma once

#include <cstddef>
#include <optional>

#include "config/settings/settings.h"

namespace outrider::config {

inline constexpr std::size_t kShadowWorkMax = 100'000'000;  // comparisons; under a second

// Says whether `earlier` matches every request that `later` matches. Shadowing by several routes together is
// not detected.
bool shadows(const MatchSettings& earlier, const MatchSettings& later);
// This overload adds an upper bound on its comparisons to `work`.
bool shadows(const MatchSettings& earlier, const MatchSettings& later, std::size_t& work);

// Returns the match for the requests that both match, if there are any. Two values of one header exclude each
// other, although a request could repeat the header.
std::optional<MatchSettings> overlap(const MatchSettings& a, const MatchSettings& b, std::size_t& work);

}  // namespace outrider::config
