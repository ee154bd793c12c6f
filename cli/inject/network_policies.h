// Keeps the NetworkPolicies of the input true: exactly those who may reach the application's port may reach
// the sidecar's. Probes pass any policy, so otherwise a rollout would leave only pods that no request
// reaches.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

// If a rule admits `plan.port` but not the application's port, returns the end of its range. Otherwise 0.
std::uint16_t opened_up_to(const Workload& workload, const InjectPlan& plan);

// Throws InjectRefusal where the right rule depends on an address that the input lacks.
void fit_network_policies(Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
