// Extracts and compares config versions for `outrider ctl rollout`, which runs without a sidecar's
// environment. A config version is the text of the routes and clusters that a rollout distributes
// (overlay.h).
//
// No function expands a ${VARIABLE}, so no result can show a variable's value. Two values count as equal if
// they are written the same way.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/safety_checks.h"
#include "config/text/document.h"

namespace outrider::config {

// Returns true for "route" and "cluster", the sections of a sidecar's file that a version replaces.
bool is_routing(std::string_view section);

// Returns the tree of a version. Reports an error if the text is not TOML, or has no route.
Value parse_version(std::string_view text, Diagnostics& diagnostics);

// Returns the routes and clusters of the text `file`, without comments. Each keeps its line and column, so
// that a sidecar's diagnostics point into the original file. Returns "" if `file` is not TOML.
std::string routing_text(std::string_view file);

// Returns the routes and clusters of `file` in a canonical form for comparisons. The layout and the order of
// keys or clusters make no difference. Returns "" if the text has neither section, or is not TOML.
std::string canonical_routing(std::string_view file);

struct VersionText {
    // Holds the config version as the control plane stores it. Empty if there are errors.
    std::string text;

    // Names the sections of the file that are not part of a version.
    std::vector<std::string> left_out;

    std::vector<Diagnostic> mistakes;
};

// Makes a version of `service` from `file`, the text of a sidecar's file. `name` labels the mistakes. These
// are the errors of parse_version(), unknown sections, old spellings (old_spellings.h), and a node.service
// that names another service. The sidecars check everything else.
VersionText version_from(const std::string& name, std::string_view file, std::string_view service);

struct LostSafetyCheck {
    std::string safety_check;  // a word of `--allow`
    std::string text;          // "route 'pay' loses its callers"
};

// Returns the safety checks (safety_checks.h) that fail if the text `after` replaces `before`. Each text is
// a whole file or a stored version. A text that is empty or not TOML has no routes.
//
// A route without a namespace is assumed to have the namespace `service`. Whether that is true depends on the
// route's store, so the sidecars check this case again.
std::vector<LostSafetyCheck> lost_safety_checks(std::string_view before, std::string_view after,
                                                std::string_view service = {});

// Returns a sentence that describes `found`. It names the routes as the two documents write them.
std::string explain(const Weakening& found, const Value& before, const Value& after);

// Lists the routes and clusters that are added ("+ "), removed ("- "), changed or moved ("~ "), one printable
// line for each. Header values that carry credentials are hidden.
std::vector<std::string> differences(std::string_view before, std::string_view after);

}  // namespace outrider::config
