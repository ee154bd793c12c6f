// The supervisor is the process between the wrapper and one run of its program. It kills the program if the
// wrapper dies or freezes.
//
//   wrapper ── supervisor (its own session) ── program (its own process group) ── descendants
//
// The supervisor is a subreaper, so a descendant that daemonises stays its descendant. It exits when it has
// no child left. It writes no message, because a full pipe could block it.
//
// The program has no controlling terminal. It can still read and write a terminal that it inherits, and
// Ctrl-C reaches only the wrapper.
#pragma once

#include <atomic>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/time.h"
#include "control/leadership/message.h"

namespace outrider::cli {

// Lives in memory that both processes share. Each process signals the other after a change that is urgent:
// the wrapper with SIGCONT, the supervisor with SIGCHLD.
struct Supervision {
    // The wrapper writes these.
    std::atomic<Instant> kill_at{};   // CLOCK_BOOTTIME
    std::atomic<int> stop_signal{0};  // 0: the program may run
    // The supervisor writes these.
    std::atomic<int> start_error{0};  // an errno
    std::atomic<int> exit_code{-1};   // as a shell reports it
    std::atomic<bool> killed{false};
    std::atomic<bool> gone{false};
};
static_assert(std::atomic<Instant>::is_always_lock_free);

// Replaces this process, with all signals at their defaults. Returns only after a failure, with errno set.
void execute(const std::vector<std::string>& command);

// Call this in a child of `wrapper`, right after fork(). Other signals from the wrapper go to the program's
// first process.
[[noreturn]] void supervise(Supervision& shared, pid_t wrapper, const std::vector<std::string>& command,
                            leadership::Token token);

}  // namespace outrider::cli
