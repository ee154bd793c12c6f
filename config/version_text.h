// Works on the text of a version without a sidecar's environment, as `outrider ctl rollout` must. Pure.
//
// No function expands a ${VARIABLE}. Two values count as equal if they are written alike.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace outrider::config {

struct LostSafety {
    std::string safety;  // a word of `--allow`
    std::string text;    // "route 'pay' loses its callers"
};

// Compares two texts as safeties.h does. Each is a whole file or a stored version. A text that is empty or
// not TOML has no routes.
std::vector<LostSafety> lost_safeties(std::string_view before, std::string_view after);

}  // namespace outrider::config
