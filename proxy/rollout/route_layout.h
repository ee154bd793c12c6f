// Tells the judge of a trial which route is which, and which redirects are meant. Pure.
//
// A version may add a redirect on purpose, so a redirect alone is no fault. It is one if the routes send the
// client round in a loop, which shows by following it through them.
#pragma once

#include "config/settings/settings.h"
#include "config/text/variables.h"
#include "control/rollout/meter.h"

namespace outrider::proxy {

// Ids and names go to the quorum, so they are made from the text without the values of `variables`.
rollout::RouteLayout layout_of(const config::Settings& settings, const config::Variables& variables);

}  // namespace outrider::proxy
