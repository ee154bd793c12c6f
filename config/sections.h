// Reads the sections of a sidecar's file: first the declared keys (field_reader.h), then the rules across the
// keys of each table (rules/rules.h). validate.h has the checks across sections.
#pragma once

#include <string>

#include "config/settings/settings.h"
#include "config/text/reader.h"

namespace outrider::config {

// Reads routes and clusters from `routing`, and all other sections from `root`. For a plain file both are the
// same reader.
Settings read_sections(TableReader& root, TableReader& routing, const std::string& host_name);

}  // namespace outrider::config
