// Lets the request path skip its debug lines with one load, before it builds their arguments.
#pragma once

#include <atomic>

namespace outrider {

// Only set_log_level() writes this.
inline std::atomic<bool> debug_log_flag{false};

// True if log_debug() writes its line.
inline bool debug_log_enabled() {
    return debug_log_flag.load(std::memory_order_relaxed);
}

}  // namespace outrider
