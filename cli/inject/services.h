// Points the Services of the input at the sidecar, and warns of each way that still leads past it.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

void point_services(const Workload& workload, const InjectPlan& plan);

// Says whether nothing in the input lets clients outside the cluster connect to the workload's pods.
bool is_internal(const Workload& workload);

// Throws InjectRefusal if a changed Service no longer reaches this workload. That happens when the Service
// also selects another one. Call it when all workloads have changed.
void check_services(Workload& workload);

}  // namespace outrider::cli
