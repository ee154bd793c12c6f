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

// sigtimedwait() stands still while the machine sleeps, so no wait is long.
constexpr Duration kSupervisorWaitMax = std::chrono::milliseconds(50);

// Makes the kernel kill the caller's process group when the supervisor ends, even if the wrapper dies with
// it. Only the supervisor keeps this pipe, and the first end that closes signals the owner of the other
// (fcntl(2)).
void kill_group_on_close(const std::array<int, 2>& pipe) {
    for (const int fd : pipe) {
        ::fcntl(fd, F_SETOWN, -::getpid());
        ::fcntl(fd, F_SETSIG, SIGKILL);
        ::fcntl(fd, F_SETFL, O_ASYNC);
    }
}

// Job control does not reach another session, so the program of a background job would take the shell's
// input.
void leave_input_to_foreground() {
    const pid_t foreground = ::tcgetpgrp(STDIN_FILENO);
    if (foreground > 0 && foreground != ::getpgrp())
        ::dup2(::open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO);
}

// Returns the pid of the program's first process, or -1 with errno set.
pid_t fork_program(Supervision& shared, const std::vector<std::string>& command, leadership::Token token) {
    std::array<int, 2> pipe{};
    if (::setenv("OUTRIDER_FENCING_TOKEN", std::to_string(token).c_str(), 1) != 0) return -1;
    if (::pipe2(pipe.data(), O_CLOEXEC) != 0) return -1;
    const pid_t pid = ::fork();
    // Both processes set the group, so that it exists whichever runs first.
    if (pid >= 0) ::setpgid(pid, pid);
    if (pid != 0) return pid;
    kill_group_on_close(pipe);
    // Any of the three processes may have been frozen since the order arrived.
    errno = ETIME;
    if (uv::read_boot_clock() < shared.kill_at.load()) execute(command);
    shared.start_error = errno;
    ::_exit(127);
}

// Returns false if no child is left. Sets `first` to 0 once that process is reaped.
bool reap_program(Supervision& shared, pid_t& first) {
    for (;;) {
        int status = 0;
        const pid_t pid = ::waitpid(-1, &status, WNOHANG | __WALL);
        if (pid <= 0) return pid == 0;
        if (pid != first) continue;
        shared.exit_code = WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
        first = 0;
    }
}

// A server stops its own workers, which would lose their tasks to the signal. But a shell or npm ends without
// passing the signal on. So the first process gets it, and after that one's end each process without a
// parent.
void signal_program(int number, pid_t first, std::set<pid_t>& signalled) {
    if (first != 0 && signalled.insert(first).second) ::kill(first, number);
    const auto all = descendants_of(::getpid());
    if (!all) return;
    for (const Descendant& one : *all) {
        if (first == 0 && one.parent == ::getpid() && signalled.insert(one.pid).second)
            ::kill(one.pid, number);
    }
    // A stopped process handles its signal only when it continues.
    signal_groups(*all, SIGCONT);
}

void watch_program(Supervision& shared, pid_t wrapper, pid_t first, const sigset_t& signals) {
    bool exit_reported = false;
    std::set<pid_t> signalled;
    int number = SIGCONT;  // ended the latest wait
    while (reap_program(shared, first)) {
        const bool has_wrapper = ::getppid() == wrapper;
        const Duration left = shared.kill_at.load() - uv::read_boot_clock();
        if (!has_wrapper || left <= Duration(0)) shared.killed = true;
        if (shared.killed) {
            // This group dies first, because reading /proc takes a while on a large machine.
            if (first != 0) ::kill(-first, SIGKILL);
            if (const auto all = descendants_of(::getpid())) signal_groups(*all, SIGKILL);
        } else if (shared.stop_signal != 0) {
            if (number > 0) signal_program(shared.stop_signal, first, signalled);
        } else if (first == 0 && !exit_reported) {
            exit_reported = ::kill(wrapper, SIGCHLD) == 0;
        }
        const Duration wait = shared.killed ? kSupervisorWaitMax : std::min(left, kSupervisorWaitMax);
        const timespec limit{0, static_cast<long>(wait.count())};
        siginfo_t info{};
        number = ::sigtimedwait(&signals, &info, &limit);
        if (number > 0 && number != SIGCONT && info.si_pid == wrapper && first != 0) ::kill(first, number);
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

void supervise(Supervision& shared, pid_t wrapper, const std::vector<std::string>& command,
               leadership::Token token) {
    sigset_t signals;
    sigfillset(&signals);
    ::sigprocmask(SIG_SETMASK, &signals, nullptr);
    leave_input_to_foreground();
    // A signal to the wrapper's process group, or to every process named outrider, must miss this process.
    ::setsid();
    ::prctl(PR_SET_NAME, "exec-supervisor");
    ::prctl(PR_SET_PDEATHSIG, SIGCONT);
    const pid_t first = ::prctl(PR_SET_CHILD_SUBREAPER, 1) == 0 ? fork_program(shared, command, token) : -1;
    if (first < 0) {
        shared.start_error = errno;
    } else {
        watch_program(shared, wrapper, first, signals);
    }
    shared.gone = true;
    ::_exit(0);
}

}  // namespace outrider::cli
