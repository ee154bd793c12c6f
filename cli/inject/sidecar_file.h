// Writes the sidecar's configuration file for a plan, and reads a file that the user wrote.
#pragma once

#include <string>

#include "base/result.h"
#include "cli/inject/plan.h"

namespace outrider::cli {

// The first line has a checksum, by which a later injection notices edits.
std::string write_sidecar_file(const Workload& workload, const InjectPlan& plan);
bool is_unedited(const std::string& file);
// Returns eight hexadecimal digits that depend on the text.
std::string short_digest(std::string_view text);

// Returns what --leader, --exec and --keys-secret need in a user's own file.
std::string lines_for_options(const InjectPlan& plan);

// Loads `plan.file` with the environment that the sidecar will have. Values of Secrets are made up.
Result<config::Settings> load_sidecar_file(const Workload& workload, const InjectPlan& plan);

}  // namespace outrider::cli
