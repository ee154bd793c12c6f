// Condenses a sidecar's state into the Health that its report carries to the quorum. Pure.
#pragma once

#include <vector>

#include "control/rollout/keys.h"
#include "proxy/health/readiness.h"
#include "proxy/leadership/leadership.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

// `application` has the state of each cluster that belongs to the application. The result omits the details
// of the alerts: they quote requests and idempotency keys, which the quorum must not store.
rollout::Health health_of(const std::vector<Readiness::Dependency>& application,
                          const std::vector<Leadership::View>& groups, const std::vector<Alert>& alerts);

}  // namespace outrider::proxy
