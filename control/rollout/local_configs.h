// Identifies the sidecars whose local config file has different protections (config/safety_checks.h) from the
// current config version, or was edited without effect because a version overrides it. Pure.
//
// Operators expect a rollout to override the files that the sidecars have at that time. A commit therefore
// records the digests of those files, and only a file with a different digest is reported as *overridden*.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Returns "weaker in callers", "stricter in keys, ranges", both, or "" if no protection differs.
std::string describe(const LocalConfigDifference& file);

// Returns Current::local_configs for a commit. With more than kLocalConfigsMax different files, the list is
// empty.
Lines local_configs_of(const View& view);

// Returns whether the deployed file equals neither the current version nor a file that the sidecars
// had at its commit. The result is false if the commit lists no files, or if the version `serves` is
// not the current one.
bool is_overridden(const FileDigests& digests, std::uint64_t serves, const Current& current);

inline constexpr std::string_view kOverriddenAdvice =
    "Roll out the file with `outrider ctl rollout apply FILE`, or return to each sidecar's local config file "
    "with `outrider ctl rollout undo --to 0`.";

// Returns one warning for each kind of difference, with the names of the sidecars that have it. Only sidecars
// that serve the current version count.
Lines local_config_warnings(const View& view);

}  // namespace outrider::rollout
