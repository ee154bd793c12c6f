// Parses TOML into Settings, and finds every mistake of the file in one pass.
//
// Invariants:
//   * A diagnostic names file:line:col, the full dotted key ("route[2].match.host") and the reason.
//   * Unknown keys are errors, with a did-you-mean when a known key of that table is similar.
//   * Settings exist exactly when there is no error. Warnings do not prevent them.
//   * The file is read once. Loading opens no socket and resolves no name.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "config/settings.h"

namespace outrider::config {

struct Diagnostic {
    enum class Severity : std::uint8_t { kError, kWarning };
    Severity severity = Severity::kError;
    std::string file;
    // Lines and columns (in characters) count from 1. Both are 0 for the whole file, e.g. an unreadable one.
    unsigned line = 0;
    unsigned column = 0;
    std::string key;  // empty for syntax errors
    std::string reason;
};
// Returns one printable line: "file:line:col: key: reason" or "file:line:col: warning: key: reason".
std::string to_string(const Diagnostic& d);

struct LoadResult {
    std::optional<Settings> settings;
    std::vector<Diagnostic> diagnostics;  // in file order
};

// Returns an environment variable, or nothing when it is unset. Tests inject a fake environment.
using EnvLookup = std::function<std::optional<std::string>(const std::string&)>;

// `host_name` is the default of node.name. Default bounds follow `memory_limit` (resources.h).
LoadResult parse(std::string_view text, const std::string& file_name, const EnvLookup& env,
                 const std::string& host_name, std::optional<Bytes> memory_limit = {});

// Reads the file (at most 4 MiB) and parses it with the process's environment and memory limit.
LoadResult load_file(const std::string& path);

// Writes the settings as TOML with every default spelled out, as /config shows them. With kShow, parse()
// returns the same settings.
std::string to_toml(const Settings& settings, Secrets secrets = Secrets::kHide);

// Lists the keys and tables ("runtime.workers", "admin") that differ and are declared with `restart`.
std::vector<std::string> changes_needing_restart(const Settings& running, const Settings& next);

}  // namespace outrider::config
