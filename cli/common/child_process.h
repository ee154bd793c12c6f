// Manages the child processes of a command. They do not outlive the command, and do not receive its Ctrl-C.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/result.h"

namespace outrider::cli {

struct Child {
    pid_t pid = -1;
    int out = -1;  // its stdout, when asked for
};

// `command` is the program's path and its arguments.
Result<Child> start(const std::vector<std::string>& command, bool read_stdout);
// Reaps the child if it has exited; afterwards another process may reuse its pid.
bool ended(Child& child);
// Sends the signal, then SIGKILL if the child survives. Returns when the child is gone; closes its pipe.
void stop(Child& child, int signum);
// Returns the address after "listening on http://" in the child's first line.
std::optional<std::string> first_address(int fd);

}  // namespace outrider::cli
