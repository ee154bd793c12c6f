// Tells the judge of a trial which route is which, and which redirects are meant. Pure.
//
// A version may add a redirect on purpose, so a redirect alone is no fault. It is one if the routes send the
// client round in a loop, which shows by following it through them.
#pragma once

#include "config/settings.h"
#include "control/rollout/meter.h"

namespace outrider::proxy {

rollout::RouteLayout layout_of(const config::Settings& settings);

}  // namespace outrider::proxy
