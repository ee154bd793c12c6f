// `outrider top` shows a sidecar's overview in a terminal each second, or prints it once.
#pragma once

#include "cli/common/options.h"

namespace outrider::cli {

void add_top(CLI::App& app, int& code);

}  // namespace outrider::cli
