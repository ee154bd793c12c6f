// Writes the sidecar's configuration file for a plan, and reads a file that the user wrote.
#pragma once

#include <string>

#include "base/result.h"
#include "cli/inject/plan.h"

namespace outrider::cli {

// Returns the text of sidecar.toml, and warns of what the file cannot do. The first line has a checksum of
// the rest. envsubst leaves the file's own variables alone.
SidecarFile write_sidecar_file(const Workload& workload, const InjectPlan& plan);

// Says whether `file` still matches the checksum that write_sidecar_file() gave it.
bool is_unedited(const std::string& file);

// Returns the lines of TOML that the plan's options need in a user-supplied config file, for a message.
std::string lines_for_options(const InjectPlan& plan);

// Loads `plan.file` with the environment that the sidecar will have. The values of Secrets are made up.
// Fails with the first error in the file.
Result<config::Settings> load_sidecar_file(const Workload& workload, const InjectPlan& plan);

// Records in `workload` the warnings that `outrider validate` has for `plan.file`, which must be valid.
void warn_about_sidecar_file(const Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
