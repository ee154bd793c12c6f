// Describes the sidecars whose own configuration file has other guardrails (config/guardrails.h) than the
// current version. Pure.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Returns "weaker in callers", "stricter in keys, ranges", both, or "" if no guardrail differs.
std::string describe(const OwnFile& file);

// Returns one sentence for each kind of difference, with the names of the sidecars that serve the current
// version.
Lines own_file_warnings(const View& view);

}  // namespace outrider::rollout
