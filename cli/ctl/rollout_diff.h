// Reads the config file passed to `rollout apply` or `rollout diff`, and shows what it would change.
#pragma once

#include <functional>
#include <string>

#include "cli/ctl/run.h"
#include "config/version_text.h"
#include "control/rollout/command.h"

namespace outrider::cli {

// Reads the routes and clusters of the file at `path` into `out`, and returns 0. If the file is unreadable,
// invalid, or meant for another service, the function prints the mistakes and returns an exit code.
int read_version(const std::string& path, const std::string& service, config::VersionText& out);

// Compares `version` with the service's current version, prints at most `changes_max` changes, and calls
// `done`. If the control plane does not respond, the run fails instead. `plan` and `version` must outlive the
// run.
//
// A safety check guards a protection that a config version may remove only with --allow. If `version` is
// certain to fail a check that the plan does not allow, the function stores the reason in plan.objection.
void print_diff(CtlRun& run, rollout::Plan& plan, const config::VersionText& version, std::size_t changes_max,
                std::function<void()> done);

}  // namespace outrider::cli
