// Declares the config files from examples/ that the scenarios run; cli/CMakeLists.txt embeds them. To compare
// behavior with and without a feature, a scenario edits the same file.
#pragma once

#include <string>

namespace outrider::cli::tour {

extern const char* const kKeysExample;
extern const char* const kRestartExample;
extern const char* const kHealthExample;
extern const char* const kBatchExample;
extern const char* const kLeaderExample;
extern const char* const kFleetExample;
extern const char* const kControlPlaneExample;

// Replaces the first occurrence of `from`. Throws ScenarioFailure if the example does not have that text.
std::string with_replacement(std::string example, const std::string& from, const std::string& to);

// Removes the lines from a `header` such as "[gossip]" to the next empty line. Throws ScenarioFailure if the
// example does not have that header.
std::string without_table(std::string example, const std::string& header);

}  // namespace outrider::cli::tour
