// Reads the file of `rollout apply` and `rollout diff`, and shows what it would change.
#pragma once

#include <functional>
#include <string>

#include "cli/ctl/run.h"
#include "config/version_text.h"
#include "control/rollout/command.h"

namespace outrider::cli {

// Returns 0, or prints the file's mistakes and returns the exit code.
int read_version(const std::string& path, const std::string& service, config::VersionText& out);

// Compares `version` with the current one, prints at most `changes_max` changes, and calls `done`. Fails the
// run if the quorum does not respond. It writes no key. It sets plan.objection if a guardrail is lost for
// certain, and the plan does not allow that. `plan` and `version` must outlive the run.
void print_diff(CtlRun& run, rollout::Plan& plan, const config::VersionText& version, std::size_t changes_max,
                std::function<void()> done);

}  // namespace outrider::cli
