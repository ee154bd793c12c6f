// Compares the sets of requests that routes match. A route shadows a later route if it matches every request
// that the later route matches. The later route is then unreachable.
#pragma once

#include <cstddef>
#include <optional>
#include <vector>

#include "config/rules/route_index.h"
#include "config/settings/settings.h"

namespace outrider::config {

// Comparing pairs of routes can take quadratic time. Callers stop when `work` exceeds this number of
// comparisons, which take less than a second.
inline constexpr std::size_t kShadowWorkMax = 100'000'000;

// Returns whether `earlier` matches every request that `later` matches. Shadowing by several routes together
// is not detected.
bool shadows(const MatchSettings& earlier, const MatchSettings& later);

// This overload adds an upper bound on its comparisons to `work`.
bool shadows(const MatchSettings& earlier, const MatchSettings& later, std::size_t& work);

// Holds routes in their order, and finds one that shadows a match without comparing it with all of them.
class ShadowSearch {
  public:
    // `match` must outlive this object.
    void add(const MatchSettings& match);

    // Returns the position of the first added route that shadows `later`. Its comparisons are added to
    // `work`.
    std::optional<std::size_t> first_shadowing(const MatchSettings& later, std::size_t& work) const;

  private:
    std::vector<const MatchSettings*> matches_;
    RouteIndex index_;
};

// Returns a match for the requests that both `a` and `b` match, or nothing if there are none. Two values of
// one header exclude each other, although a request could repeat the header. The number of comparisons is
// added to `work`.
std::optional<MatchSettings> overlap(const MatchSettings& a, const MatchSettings& b, std::size_t& work);

}  // namespace outrider::config
