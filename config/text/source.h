// Reads the inputs of a configuration: a file, the process's environment, and the host name.
#pragma once

#include <string>
#include <string_view>

#include "base/result.h"
#include "config/text/diagnostics.h"
#include "config/text/environment.h"

namespace outrider::config {

// Reads at most 4 MiB plus one byte, so is_text() can detect an oversized file. Works for pipes.
Result<std::string> read_file(const std::string& path);
// Reports an oversized text, or a NUL byte at its position.
bool is_text(std::string_view text, Diagnostics& diagnostics);

EnvLookup process_environment();
// Returns "" when gethostname() fails.
std::string host_name();
// Sanitizes a host name for use as node.name, which appears in Via and Proxy-Status.
std::string usable_host_name(std::string name);

}  // namespace outrider::config
