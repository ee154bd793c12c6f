// Merges the user's changes (--config-file) into the sidecar's file that inject writes.
//
// Tables merge by key. Routes, clusters and listeners merge by name, and new routes come first. Any other
// value replaces inject's. In the results, each dollar sign of the user is an escape sequence of TOML, which
// envsubst and Flux leave alone.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::cli {

// Text after this beginning is meant for envsubst; see protect_variables() in sidecar_file.cc.
inline constexpr std::string_view kUnsetVariable = "{OUTRIDER_UNSET:-";

// Returns the same TOML without its comments and its layout. The error is "NAME:LINE:COLUMN: reason".
Result<std::string> canonical_changes(std::string_view text, const std::string& name);

// Both texts must be valid TOML.
std::string with_changes(std::string_view file, std::string_view changes);

}  // namespace outrider::cli
