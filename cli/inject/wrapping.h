// Turns the application's container into a cold standby, whose command runs under `outrider exec`.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

bool is_wrapped(const Json& container);
// Returns the seconds of the container's preStop hook, if that hook is a `sleep` action. Otherwise 0.
std::int64_t pause_of(const Json& container);

// Returns the pod's containers, with the probes that an earlier injection removed.
Json containers_with_probes(const Workload& workload);
// Otherwise the sidecar's health check stands for the readiness probe, and notices a start sooner.
bool wrapper_checks_readiness(const InjectPlan& plan);
// Gives the program the times that Kubernetes gave it to start and to stop. Throws InjectRefusal.
void plan_wrapper(const Workload& workload, InjectPlan& plan);
// The wanted template must have the sidecar already.
void wrap_application(Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
