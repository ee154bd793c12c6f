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

// Lists the groups whose leader would treat a request differently. A guarded route or one of its clusters
// differs, or a guarded route inherits the requests of a removed route. A route's name does not count.
rollout::Lines changed_groups(const config::Settings& before, const config::Settings& after);

}  // namespace outrider::proxy
