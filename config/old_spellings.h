// Migrates the four old spellings that a stored config version may have: `window`, "fence",
// "emergent-leader" and [cluster.channel]. A version is named by its SHA-256 and may be signed, so its text
// cannot be corrected. Only the parsed tree is rewritten. Config files do not get this migration.
#pragma once

#include <string>
#include <vector>

#include "config/text/document.h"
#include "config/text/environment.h"

namespace outrider::config {

struct OldSpelling {
    Position at;
    std::string key;     // such as "route[2].idempotency.window"
    std::string advice;  // what to write instead
};

// Rewrites the old spellings in `version`, and returns them. `env` expands the words that are compared.
std::vector<OldSpelling> migrate_old_spellings(Value& version, const EnvLookup& env);

}  // namespace outrider::config
