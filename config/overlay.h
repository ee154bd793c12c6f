// Overlays a sidecar's own file with a version of its service (docs/recipes/rollouts.md). The version's
// routes and clusters replace those of the file, and all other sections stay.
//
// In addition to the mistakes that `validate` finds, these are errors:
//   * The version reads an environment variable that the file's routes and clusters do not read. It could
//     leak a secret.
//   * A route reaches a guarded endpoint without its leader_guard, for requests that the file guards. A
//     follower would write.
//   * A proposal loses a guardrail (guardrails.h) that `--allow` does not name. It is compared with the
//     version in use, and with the file as far as that version still has the file's guardrails.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/load.h"

namespace outrider::config {

struct Layer {
    std::string name;  // for diagnostics
    std::string_view text;
};

// Describes the rollout of a version that is not committed yet.
struct Proposal {
    std::string_view in_use{};  // the current text; empty: own file
    std::vector<std::string> allow{};
    bool trial = true;  // false with --now
};

// Each diagnostic names the layer that it is about. `proposal` is null for a committed version.
LoadResult parse_layers(const ParsedFile& own, const Layer& version, const Proposal* proposal,
                        const EnvLookup& env, const std::string& host_name,
                        std::optional<Bytes> memory_limit = {});

}  // namespace outrider::config
