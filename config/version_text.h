// Works on the text of a version without a sidecar's environment, as `outrider ctl rollout` must. Pure.
//
// No function expands a ${VARIABLE}, so no result can show a variable's value. Two values count as equal if
// they are written alike.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/guardrails.h"
#include "config/text/document.h"

namespace outrider::config {

// Says whether a version replaces this section of a sidecar's file.
bool is_routing(std::string_view section);
// Reports a text that is not TOML, or has no route.
Value parse_version(std::string_view text, Diagnostics& diagnostics);

// Returns the routes and clusters of a file, without comments. Each keeps its line and column, so that a
// sidecar's diagnostics fit the file. A text that is not TOML gives an empty one.
std::string routing_text(std::string_view file);

// Spells the routes and clusters of a file in one way, whatever its layout and its order of keys or clusters.
// The result is empty if the text has neither, or is not TOML.
std::string canonical_routing(std::string_view file);

struct VersionText {
    std::string text;                   // for the quorum
    std::vector<std::string> left_out;  // the other sections
    std::vector<Diagnostic> mistakes;
};
// Makes a version of `service` from a sidecar's file. It finds what no sidecar would accept, unknown
// sections, and a node.service that names another service.
VersionText version_from(const std::string& name, std::string_view file, std::string_view service);

struct LostGuardrail {
    std::string guardrail;  // a word of `--allow`
    std::string text;       // "route 'pay' loses its callers"
};

// Compares two texts as guardrails.h does. Each is a whole file or a stored version. A text that is empty or
// not TOML has no routes. Only a sidecar knows whether `service` is a route's default namespace, so a change
// between the two is left to the sidecars' check.
std::vector<LostGuardrail> lost_guardrails(std::string_view before, std::string_view after,
                                           std::string_view service = {});

// Returns a sentence that names the routes as the two documents write them.
std::string explain(const Weakening& found, const Value& before, const Value& after);

// Lists the routes and clusters that are added ("+ "), removed ("- "), changed or moved ("~ "), one printable
// line for each. Header values that carry credentials are hidden.
std::vector<std::string> differences(std::string_view before, std::string_view after);

}  // namespace outrider::config
