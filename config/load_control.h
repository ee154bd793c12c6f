// Parses the file of a quorum's node, with the invariants of load.h.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "config/load.h"
#include "config/settings/control.h"

namespace outrider::config {

struct ControlLoadResult {
    std::optional<ControlNodeSettings> settings;
    std::vector<Diagnostic> diagnostics;
};

ControlLoadResult parse_control(std::string_view text, const std::string& file_name, const EnvLookup& env,
                                const std::string& host_name, std::optional<Bytes> memory_limit = {});
ControlLoadResult load_control_file(const std::string& path);

// Says whether the file configures a control-plane node: its [control] has a node-only key, or it has only a
// node's sections. An unreadable file yields false.
bool is_control_file(const std::string& path);

}  // namespace outrider::config
