// Fits the sidecar's drain and the containers' preStop hooks to each other. A hook that sleeps says how long
// a load balancer still sends requests to a deleted pod. The sidecar must accept them for so long, and the
// application must outlast that time by kShutdownMargin.
#pragma once

#include "cli/inject/plan.h"

namespace outrider::cli {

inline constexpr Duration kShutdownMargin = std::chrono::seconds(5);

// Returns drain.delay of the file that an earlier injection wrote, or else the default.
Duration earlier_drain_delay(const Workload& workload);

// Returns drain.delay for the hook of the plan's application.
Duration drain_delay_for(const Workload& workload, const InjectPlan& plan);

// Adds or lengthens the hooks and the grace period of `pod`, and warns of hooks that it cannot change.
void fit_shutdown(const Workload& workload, const InjectPlan& plan, Json& pod);

}  // namespace outrider::cli
