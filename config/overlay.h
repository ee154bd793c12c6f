// Combines a sidecar's local config file with a config version, which is the set of routes and clusters that
// a rollout distributes to all sidecars of a service (docs/rollouts.md). The version's routes and
// clusters replace those of the file. All other sections of the file are kept.
//
// In addition to the problems that `validate` finds, these are errors:
//   * The version reads a variable or a file that the local routes and clusters do not read. Such a
//     version could leak a secret.
//   * The file puts a leader_guard in front of an endpoint, and the version lets the same requests reach that
//     endpoint unguarded. A follower's service could then get writes.
//   * A proposed version fails a safety check (safety_checks.h) that `--allow` does not name. The proposal
//     is compared with the current version. It is also compared with the file, except for the protections
//     that the current version has already lost.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/load.h"

namespace outrider::config {

// The text of a config version, which is applied on top of the sidecar's local config file.
struct Layer {
    std::string name;  // for diagnostics
    std::string_view text;
};

// Describes the rollout of a version that is not committed yet.
struct Proposal {
    // Holds the text of the current version. Empty if the sidecars use their local config files.
    std::string_view in_use{};

    // Lists the safety checks that the operator has named in `--allow`.
    std::vector<std::string> allow{};

    // True if some sidecars try the version before the others get it. The option `--now` makes it false.
    bool canary_phase = true;
};

// Returns the combined settings, or the errors. Each diagnostic names the file or the version, whichever it
// is about. If `own` has errors, only its diagnostics are returned. `proposal` is null for a committed
// version, which skips the safety checks. Nobody can edit such a version, so it also loads in spite of its
// hazards. The other arguments are those of parse().
LoadResult parse_layers(const ParsedFile& own, const Layer& version, const Proposal* proposal,
                        const EnvLookup& env, const std::string& host_name,
                        std::optional<Bytes> memory_limit = {});

}  // namespace outrider::config
