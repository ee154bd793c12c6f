#include "cli/exec/supervisor.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <ctime>
#include <set>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/uv/loop.h"
#include "base/uv/rotation_signal.h"
#include "cli/exec/descendants.h"

namespace outrider::cli {

namespace {

// Keep each wait short, because the timeout of sigtimedwait() does not advance while the machine is
// suspended.
constexpr Duration kSupervisorWaitMax = std::chrono::milliseconds(50);

// Makes the kernel kill the caller's process group when the supervisor ends, even if the wrapper dies too.
// With O_ASYNC, closing one end of a pipe sends a signal to the owner of the other end (fcntl(2)). Here the
// owner is the process group, and the signal is SIGKILL. Only the supervisor keeps the pipe open, so it
// closes when the supervisor exits.
void kill_group_on_close(const std::array<int, 2>& pipe) {
    for (const int fd : pipe) {
        ::fcntl(fd, F_SETOWN, -::getpid());
        ::fcntl(fd, F_SETSIG, SIGKILL);
        ::fcntl(fd, F_SETFL, O_ASYNC);
    }
}

// Replaces stdin with /dev/null if the wrapper is a background job. A shell's job control normally stops a
// background job that reads from the terminal. The program runs in another session, where job control does
// not apply, so the program could otherwise consume input that is meant for the shell.
void leave_input_to_foreground() {
    const pid_t foreground = ::tcgetpgrp(STDIN_FILENO);
    if (foreground > 0 && foreground != ::getpgrp())
        ::dup2(::open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO);
}

// Returns the pid of the program's first process, or -1 with errno set.
pid_t fork_program(Supervision& shared, const Launch& launch) {
    for (const auto& [name, value] : launch.variables) {
        ::unsetenv(name.c_str());
        if (value && ::setenv(name.c_str(), value->c_str(), 1) != 0) return -1;
    }

    std::array<int, 2> pipe{};
    if (::pipe2(pipe.data(), O_CLOEXEC) != 0) return -1;
    const pid_t pid = ::fork();
    // Both the parent and the child call setpgid(), so that the group exists no matter which of them runs
    // first.
    if (pid >= 0) ::setpgid(pid, pid);
    if (pid != 0) return pid;

    kill_group_on_close(pipe);
    // The deadline may have passed already, if the wrapper, the supervisor or this process was frozen.
    errno = ETIME;
    if (uv::read_boot_clock() < shared.kill_at.load()) execute(launch.command);
    shared.start_error = errno;
    ::_exit(kExitNotFound);
}

// Reaps the children that have ended. Sets `first` to 0 if the program's first process is among them. Returns
// false if no child is left.
bool reap_program(Supervision& shared, pid_t& first) {
    for (;;) {
        int status = 0;
        const pid_t pid = ::waitpid(-1, &status, WNOHANG | __WALL);
        if (pid <= 0) return pid == 0;
        if (pid != first) continue;
        shared.exit_code = WIFSIGNALED(status) ? kExitSignalBase + WTERMSIG(status) : WEXITSTATUS(status);
        first = 0;
    }
}

// Signals the program's first process. After the first process has exited, signals each orphan that it left
// behind, because a shell or npm exits without passing the signal on.
//
// Other descendants, such as a server's workers, do not get the signal. A worker would drop its tasks if it
// were signaled directly, whereas the server stops its workers gracefully.
//
// `signalled` records the recipients, so that each gets the signal only once.
void signal_program(int number, pid_t first, std::set<pid_t>& signalled) {
    const auto signal_once = [&](pid_t pid) {
        const bool is_new = signalled.insert(pid).second;
        if (is_new) ::kill(pid, number);
    };
    if (first != 0) signal_once(first);

    const auto all = descendants_of(::getpid());
    if (!all) return;
    for (const Descendant& one : *all) {
        if (first == 0 && one.parent == ::getpid()) signal_once(one.pid);
    }
    // A stopped process handles its signal only when it continues.
    signal_groups(*all, SIGCONT);
}

void on_supervisor_signal(Supervision& shared, int number, bool from_wrapper, pid_t first) {
    if (!from_wrapper) {
        if (number == SIGTERM || number == SIGINT) shared.signalled_from_outside = true;
    } else if (number != SIGCONT && first != 0) {
        ::kill(number == SIGINT ? -first : first, number);
    }
}

// Carries out what the wrapper has written to `shared`, until all of the program's processes have ended.
void watch_program(Supervision& shared, pid_t wrapper, pid_t first, const sigset_t& signals) {
    bool exit_reported = false;
    std::set<pid_t> signalled;
    // signal_program() reads /proc, so call it only after a signal has woken this loop, and not after a
    // timeout. That is enough, because a stop request and a new orphan both come with a signal.
    bool woken_by_signal = true;
    while (reap_program(shared, first)) {
        const bool has_wrapper = ::getppid() == wrapper;
        const Duration left = shared.kill_at.load() - uv::read_boot_clock();
        if (!has_wrapper || left <= Duration(0)) shared.killed = true;
        if (shared.killed) {
            // Kill the first process's group before looking for other descendants, because reading /proc is
            // slow on a large machine.
            if (first != 0) ::kill(-first, SIGKILL);
            if (const auto all = descendants_of(::getpid())) signal_groups(*all, SIGKILL);
        } else if (shared.stop_signal != 0) {
            if (woken_by_signal) signal_program(shared.stop_signal, first, signalled);
        } else if (first == 0 && !exit_reported) {
            exit_reported = ::kill(wrapper, SIGCHLD) == 0;
        }

        const Duration wait = shared.killed ? kSupervisorWaitMax : std::min(left, kSupervisorWaitMax);
        const timespec limit{0, static_cast<long>(wait.count())};
        siginfo_t info{};
        const int number = ::sigtimedwait(&signals, &info, &limit);
        woken_by_signal = number > 0;
        if (woken_by_signal) on_supervisor_signal(shared, number, info.si_pid == wrapper, first);
    }
}

}  // namespace

void execute(const std::vector<std::string>& command) {
    for (int number = 1; number < NSIG; ++number)
        std::signal(number, SIG_DFL);
    uv::release_rotation_signal();
    sigset_t none;
    sigemptyset(&none);
    ::sigprocmask(SIG_SETMASK, &none, nullptr);

    std::vector<char*> argv;
    for (const std::string& word : command)
        argv.push_back(const_cast<char*>(word.c_str()));
    argv.push_back(nullptr);
    ::execvp(argv[0], argv.data());
}

void supervise(Supervision& shared, pid_t wrapper, const Launch& launch) {
    sigset_t signals;
    sigfillset(&signals);
    ::sigprocmask(SIG_SETMASK, &signals, nullptr);
    leave_input_to_foreground();
    // Change the session and the name, so that this process does not receive signals sent to the wrapper's
    // process group or to every process named outrider.
    ::setsid();
    ::prctl(PR_SET_NAME, "exec-supervisor");
    ::prctl(PR_SET_PDEATHSIG, SIGCONT);

    const pid_t first = ::prctl(PR_SET_CHILD_SUBREAPER, 1) == 0 ? fork_program(shared, launch) : -1;
    if (first < 0) {
        shared.start_error = errno;
    } else {
        watch_program(shared, wrapper, first, signals);
    }
    shared.gone = true;
    ::_exit(0);
}

}  // namespace outrider::cli
