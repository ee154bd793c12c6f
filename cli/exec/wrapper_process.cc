#include "cli/exec/wrapper_process.h"

#include <cerrno>
#include <csignal>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "base/uv/loop.h"
#include "cli/common/admin_client.h"
#include "cli/common/executable.h"
#include "cli/exec/descendants.h"
#include "cli/exec/supervisor.h"

namespace outrider::cli {

namespace {

// Opens /dev/null for each closed standard stream. Otherwise, a file that the wrapper opens later could get
// descriptor 0, 1 or 2.
void open_standard_streams() {
    for (const int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
        if (::fcntl(fd, F_GETFD) < 0) ::open("/dev/null", O_RDWR);
    }
}

}  // namespace

Result<int> take_signals() {
    open_standard_streams();
    std::signal(SIGPIPE, SIG_IGN);
    // With an inherited SIG_IGN, the kernel would discard the exit status of each child.
    std::signal(SIGCHLD, SIG_DFL);
    std::signal(SIGTERM, SIG_DFL);

    sigset_t signals;
    sigemptyset(&signals);
    for (const int number : {SIGCHLD, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR2, SIGWINCH}) {
        struct sigaction action{};
        ::sigaction(number, nullptr, &action);
        if (action.sa_handler != SIG_IGN) sigaddset(&signals, number);
    }
    ::sigprocmask(SIG_BLOCK, &signals, nullptr);

    const int fd = ::signalfd(-1, &signals, SFD_NONBLOCK | SFD_CLOEXEC);
    if (fd < 0) return uv::os_error("cannot receive signals", -errno);
    return fd;
}

int prepare_for_program(const std::string& name) {
    // Check now, so that a standby does not discover a missing program only when it has to take over.
    if (const auto checked = check_executable(name); !checked) {
        failed(checked.error().message);
        return checked.error().code == Error::Code::kNotFound ? kExitNotFound : kExitNotExecutable;
    }
    if (!can_list_descendants())
        return failed("cannot watch the program's processes: mount /proc for this PID namespace");
    if (::prctl(PR_SET_CHILD_SUBREAPER, 1) != 0)
        return failed("cannot watch the program's processes: " + uv::error_text(-errno));
    return 0;
}

}  // namespace outrider::cli
