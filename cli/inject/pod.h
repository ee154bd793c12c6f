// Writes a plan into the workload's pod template, and adds the objects that its Lease needs.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

// Adds or updates the sidecar. An earlier sidecar keeps the user's variables, mounts, ports, resources and
// security context. Throws InjectRefusal for a wrong annotation, or for a probe that --exec cannot run.
void change_pod(Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
