// `outrider exec` is a wrapper (wrapper_process.h) that runs a program only while its sidecar is the leader.
// This part talks to the sidecar and the kernel; control/leadership/exec/wrapper.h makes the decisions.
#pragma once

#include "cli/common/options.h"

namespace outrider::cli {

void add_exec(CLI::App& app, int& code, CommandWords arguments);

}  // namespace outrider::cli
