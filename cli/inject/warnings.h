// Warns about problems that an injection cannot fix: routes that lose or lack idempotency keys, and the
// requirements of a cold standby.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

// Records the warnings in `workload`, and changes no object.
void warn_about_plan(const Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
