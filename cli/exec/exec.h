// `outrider exec` runs a program only while its sidecar leads. control/leadership/exec/wrapper.h has the
// rules.
#pragma once

#include <csignal>
#include <string>
#include <vector>

#include "base/time.h"
#include "cli/common/commands.h"
#include "cli/inject/probes.h"

namespace outrider::cli {

struct ExecOptions {
    AdminTarget admin;
    std::string group;
    Duration start_timeout{};
    Duration stop_timeout{};
    int stop_signal = SIGTERM;
    std::optional<ProbeSpecs> probes;
    std::vector<std::string> command;
};

// Returns after SIGTERM or SIGINT: 0, or the exit code of a program that did not stop cleanly. Returns 1 if
// the sidecar refuses the wrapper, and 126 or 127 if the program is not executable or is missing.
int exec_while_leading(const ExecOptions& options);

// Copies the running binary to `path`, for any user to run. The file appears atomically.
int copy_own_binary(const std::string& path);

}  // namespace outrider::cli
