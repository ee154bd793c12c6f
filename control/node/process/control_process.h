// `outrider control` runs one control-plane node. It opens the data, listens, and shuts down gracefully on a
// signal.
#pragma once

#include <string>

#include "config/settings/control.h"

namespace outrider::node {

// Runs the node until SIGTERM or SIGINT, and then returns 0. After a failure it ends the process instead
// (docs/control-plane.md, "Exit codes"). Startup errors go to stderr. SIGHUP reads the file
// `config_path` again, for its secrets, certificates and log level.
int run_control(const config::ControlNodeSettings& settings, const std::string& config_path);

}  // namespace outrider::node
