// Overlays a sidecar's own file with a version of its service (docs/rollouts.md). The version's routes and
// clusters replace those of the file, and all other sections stay.
//
// In addition to the mistakes that `validate` finds, these are errors:
//   * The version reads an environment variable that the file's routes and clusters do not read. It could
//     leak a secret.
//   * A route reaches a guarded endpoint without its leader_guard, for requests that the file guards. A
//     follower would write.
//   * During a trial, a route with idempotency keys changes its name, scope, store, key, mode or methods, or
//     loses requests to another route. A retry could run twice.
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

// Each diagnostic names the layer that it is about. `baseline` holds the settings that other sidecars serve
// during a trial, and is null without a trial.
LoadResult parse_layers(const Layer& own, const Layer& version, const Settings* baseline,
                        const EnvLookup& env, const std::string& host_name,
                        std::optional<Bytes> memory_limit = {});

// Finds what no sidecar would accept: a text that is not TOML, or has no route.
std::vector<Diagnostic> check_version_syntax(const Layer& version);

}  // namespace outrider::config
