// Prepares this process to be a wrapper: an outrider process that runs a user's program (program.h).
// There are two wrappers, `outrider exec` (exec.h) and `outrider run -- COMMAND` (application.h).
#pragma once

#include <string>

#include "base/result.h"

namespace outrider::cli {

// Blocks SIGCHLD and the signals that a wrapper handles or forwards, and returns a non-blocking signalfd that
// delivers them, even to process 1. An ignored signal stays ignored, except for SIGCHLD and SIGTERM.
// Call this before any thread starts. The descriptor stays open until the process ends.
Result<int> take_signals();

// Checks that the program `name` can be run, and makes this process a subreaper. Returns 0 after success.
// Otherwise it prints the reason, and returns kExitNotExecutable, kExitNotFound, or 1.
int prepare_for_program(const std::string& name);

}  // namespace outrider::cli
