// Reads the probes of a Kubernetes container, for the sidecar's health check and for `exec --probes`.
#pragma once

#include <map>
#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "config/settings/cluster.h"

namespace outrider::cli {

struct ProbeSpec : config::HealthSettings {
    std::vector<std::string> command;  // empty: `port` is checked
    Duration delay{};
};
using ProbeSpecs = std::map<std::string, ProbeSpec>;  // by key, such as livenessProbe

// The port is 0 if the probe has a port's name.
ProbeSpec read_probe(const nlohmann::ordered_json& probe);
// Fails unless the wrapper can run each probe of this JSON object.
Result<ProbeSpecs> parse_probes(const std::string& json);

}  // namespace outrider::cli
