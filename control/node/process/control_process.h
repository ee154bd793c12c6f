// `outrider control` runs one quorum node. It opens the data, listens, and shuts down gracefully on a signal.
#pragma once

#include "config/settings/control.h"

namespace outrider::node {

// Returns the exit code, or exits with one (docs/explanations/control.md, "Exit codes"). Startup errors go to
// stderr.
int run_control(const config::ControlNodeSettings& settings);

}  // namespace outrider::node
