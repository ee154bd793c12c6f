// Warns of what an injection cannot make right: keys that replicas do not share, and a cold standby's needs.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

// Records the warnings in `workload`, and changes no object.
void warn_about_plan(const Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
