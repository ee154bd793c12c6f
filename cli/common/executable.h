// Tells whether a program can be started, before a subcommand relies on it. The error of execvp(3) comes
// late, and can mislead: it is EACCES for a missing program if the user may not search some folder of PATH.
#pragma once

#include <string>

#include "base/result.h"

namespace outrider::cli {

// Looks for the program `name` as a shell does: in PATH, unless `name` has a slash. Fails with the code
// kNotFound if there is no such file, and with kOther if the file is not executable.
Result<void> check_executable(const std::string& name);

}  // namespace outrider::cli
