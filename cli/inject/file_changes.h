// Merges the user's changes (--config-file) into the sidecar config file that inject generates.
//
// Tables merge by key. Routes, clusters and listeners merge by name. Any other value replaces the generated
// one. A new route to the application inherits the idempotency and leader guard settings;
// docs/inject.md has the rules. In the results, each dollar sign in the user's text is written as a
// TOML escape sequence, so that envsubst and Flux do not expand it.
#pragma once

#include <cstddef>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "config/text/diagnostics.h"
#include "config/text/values.h"

namespace outrider::cli {

// Text after this beginning is meant for envsubst; see protect_variables() in sidecar_file.cc.
inline constexpr std::string_view kUnsetVariable = "{OUTRIDER_UNSET:-";

// Returns the same TOML without its comments and its layout. The error is "NAME:LINE:COLUMN: reason".
Result<std::string> canonical_changes(std::string_view text, const std::string& name);

// Holds the indexes of the routes that had `leader_guard = false`, which only inject understands.
using GuardOptOuts = std::set<std::size_t>;

struct SidecarFile {
    std::string text;
    GuardOptOuts guard_opt_outs{};
};

// Both texts must be valid TOML. `application` is where the application listens. The exactly-once routes
// (--exactly-once) are created after the merge, so the changes also apply to them. Throws InjectRefusal if
// such a route cannot be created for a path.
SidecarFile with_changes(std::string_view file, std::string_view changes,
                         const std::vector<std::string>& exactly_once_paths,
                         const config::HostPort& application);

// The user never sees the merged file. So this function moves the diagnostics of `merged` to their lines in
// `changes`, the text of the user's file `name`. A setting that inject wrote gets the line of the user's
// nearest table, or no line.
void point_at_changes(std::vector<config::Diagnostic>& diagnostics, std::string_view merged,
                      std::string_view changes, const std::string& name);

}  // namespace outrider::cli
