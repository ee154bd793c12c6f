#include "base/check.h"

#include <cstdio>
#include <cstdlib>

#include <unistd.h>

#include "base/log.h"

namespace outrider {

void require_failed(const char* sentence, const char* file, int line) {
    char text[512];
    std::snprintf(text, sizeof text, "outrider: invariant broken: %s (%s:%d)\n", sentence, file, line);
    // Neither call blocks indefinitely, so the process exits even if nothing reads stderr.
    flush_log();
    (void)write_lines_if_ready(STDERR_FILENO, text);
    std::abort();
}

}  // namespace outrider
