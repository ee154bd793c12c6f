// Identifies a configuration's routes for the evaluation of a canary phase
// (control/rollout/canary_analysis.h), and says which redirects are intended. Pure.
//
// A config version may add a redirect on purpose, so only a redirect loop counts as an error. To find loops,
// each redirect is followed through the routes.
#pragma once

#include "config/settings/settings.h"
#include "config/text/variables.h"
#include "control/rollout/meter.h"

namespace outrider::proxy {

// Returns the layout of all routes. Ids and names go to the control plane, so they conceal the values of
// `variables`.
rollout::RouteLayout layout_of(const config::Settings& settings, const config::Variables& variables);

// Lists the routes of `after` that are new, that differ, or that have a cluster which differs. A route's name
// and its position do not count.
std::set<rollout::RouteId> changed_routes(const config::Settings& before, const config::Settings& after,
                                          const config::Variables& variables);

// Lists the groups whose leader would treat a request differently. A guarded route or one of its clusters
// differs, or a guarded route inherits the requests of a removed route. A route's name does not count.
rollout::Lines changed_groups(const config::Settings& before, const config::Settings& after);

}  // namespace outrider::proxy
