// Explains an unknown command or option, and names the one that the user probably wants.
#pragma once

#include "cli/common/options.h"

namespace CLI {
class ParseError;
}

namespace outrider::cli {

// Prints on stderr why `app` could not parse `arguments`.
void report_usage_error(const CLI::App& app, CommandWords arguments, const CLI::ParseError& error);

}  // namespace outrider::cli
