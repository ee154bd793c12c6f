// Parses TOML into Settings, and finds every mistake of the file in one pass.
//
// Invariants:
//   * A diagnostic names file:line:col, the full dotted key ("route[2].match.host") and the reason.
//   * Unknown keys are errors, with a did-you-mean when a known key of that table is similar.
//   * Settings exist exactly when there is no error. Warnings do not prevent them.
//   * The file is read once. Loading opens no socket and resolves no name.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "config/settings/settings.h"
#include "config/text/diagnostics.h"
#include "config/text/document.h"
#include "config/text/environment.h"

namespace outrider::config {

struct LoadResult {
    std::optional<Settings> settings;
    std::vector<Diagnostic> diagnostics;  // in file order
};

// `host_name` is the default of node.name. Default bounds follow `memory_limit` (resources.h).
LoadResult parse(std::string_view text, const std::string& file_name, const EnvLookup& env,
                 const std::string& host_name, std::optional<Bytes> memory_limit = {});

// A sidecar keeps its own file in this form, so that a rollout need not parse it again (overlay.h).
struct ParsedFile {
    std::string name;  // for diagnostics
    std::string text;
    Value document{};
    LoadResult loaded{};  // what parse() returns
};
ParsedFile parse_file(std::string_view text, const std::string& file_name, const EnvLookup& env,
                      const std::string& host_name, std::optional<Bytes> memory_limit = {});

// Reads the file (at most 4 MiB) and parses it with the process's environment and memory limit.
LoadResult load_file(const std::string& path);

// Writes the settings as TOML with every default spelled out, as /config shows them. With kShow, parse()
// returns the same settings.
std::string to_toml(const Settings& settings, Secrets secrets = Secrets::kHide);
// Writes one [[route]] with its secrets hidden. It leaves out the keys in which the route equals `defaults`.
std::string to_toml(const RouteSettings& route, const RouteSettings& defaults);

// Lists the keys and tables ("runtime.workers", "admin") that differ and are declared with `restart`.
std::vector<std::string> changes_needing_restart(const Settings& running, const Settings& next);

}  // namespace outrider::config
