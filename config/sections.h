// Reads the sections of a sidecar's file in two steps: the declared keys (text/field_reader.h), and then the
// rules across the keys of each table (rules/rules.h). rules/validate.h has the checks across sections.
#pragma once

#include <string>

#include "config/settings/settings.h"
#include "config/text/reader.h"

namespace outrider::config {

// Reads routes and clusters from `routing`, and all other sections from `root`. For a plain file both are the
// same reader. `host_name` is the default of node.name.
//
// Mistakes go to the readers' Diagnostics, so the result may be served only if those have no error. The
// caller calls root.finish() to report unknown sections.
Settings read_sections(TableReader& root, TableReader& routing, const std::string& host_name);

}  // namespace outrider::config
