// Writes a plan into the workload's pod template, and adds the objects that its Lease needs.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

// What a user has added to an earlier sidecar stays: variables, mounts, ports, resources, security context.
void change_pod(Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
