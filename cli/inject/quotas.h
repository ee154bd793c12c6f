// Checks the result of an injection against the LimitRanges and ResourceQuotas of the input.
//
// The API server accepts a workload even if it will reject that workload's pods, so a violation would show up
// only as a stuck rollout or as missing replicas. A limit that the original workload already exceeds does not
// fail the injection.
#pragma once

#include <vector>

#include "base/result.h"
#include "cli/inject/workload.h"

namespace outrider::cli {

// Throws InjectRefusal if only the changed pod breaks a LimitRange, or exceeds the pod's own `resources`.
void check_limit_ranges(Workload& workload);

// Fails if the original objects fit the ResourceQuota `quota`, and the changed objects do not. The comparison
// is made at rest, during rolling updates, and at the maximum of the autoscalers. A DaemonSet counts as one
// pod. Call this function after all workloads have changed.
Result<void> check_quota(const ManifestIndex& all, const Json& quota);

}  // namespace outrider::cli
