// `outrider control` runs one control-plane node. It opens the data, listens, and shuts down gracefully on a
// signal.
#pragma once

#include "config/settings/control.h"

namespace outrider::node {

// Runs the node until SIGTERM or SIGINT, and then returns 0. After a failure it ends the process instead
// (docs/explanations/control-plane.md, "Exit codes"). Startup errors go to stderr.
int run_control(const config::ControlNodeSettings& settings);

}  // namespace outrider::node
