// Implements FileSystem (files.h) with the machine's real files. Every descriptor is closed on exec, and
// interrupted calls (EINTR) are retried.
#pragma once

#include "base/wal/files.h"

namespace outrider::wal {

// Returns the only instance. It has no state, so any thread may use it.
FileSystem& posix_files();

}  // namespace outrider::wal
