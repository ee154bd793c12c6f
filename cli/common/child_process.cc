#include "cli/common/child_process.h"

#include <array>
#include <cerrno>
#include <csignal>
#include <utility>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/uv/loop.h"
#include "cli/common/admin_client.h"

namespace outrider::cli {
namespace {
constexpr Duration kStopTimeout = std::chrono::seconds(5);
constexpr Duration kStopPoll = std::chrono::milliseconds(20);
}  // namespace

Result<Child> start(const std::vector<std::string>& command, bool read_stdout) {
    std::array<int, 2> pipe{-1, -1};
    if (read_stdout && ::pipe2(pipe.data(), O_CLOEXEC) != 0)
        return uv::os_error("cannot create a pipe", -errno);
    std::vector<char*> argv;
    for (const std::string& word : command)
        argv.push_back(const_cast<char*>(word.c_str()));
    argv.push_back(nullptr);
    const pid_t parent = ::getpid();
    const pid_t pid = ::fork();
    if (pid < 0) return uv::os_error("cannot start a process", -errno);
    if (pid == 0) {
        // Only the parent gets Ctrl-C, so that it can stop the children in order.
        ::setpgid(0, 0);
        ::prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (::getppid() != parent) ::_exit(127);
        if (read_stdout) ::dup2(pipe[1], STDOUT_FILENO);
        ::execv(argv[0], argv.data());
        ::_exit(127);
    }
    if (read_stdout) ::close(pipe[1]);
    return Child{pid, pipe[0]};
}

bool ended(Child& child) {
    int status = 0;
    if (::waitpid(child.pid, &status, WNOHANG) != child.pid) return false;
    child.pid = -1;
    return true;
}

void stop(Child& child, int signum) {
    if (child.out >= 0) ::close(std::exchange(child.out, -1));
    if (child.pid <= 0) return;
    ::kill(child.pid, signum);
    for (Duration waited{}; waited < kStopTimeout; waited += kStopPoll) {
        if (ended(child)) return;
        delay_for(kStopPoll);
    }
    int status = 0;
    ::kill(child.pid, SIGKILL);
    ::waitpid(child.pid, &status, 0);
    child.pid = -1;
}

std::optional<std::string> first_address(int fd) {
    std::string line;
    char c = 0;
    while (line.size() < 200 && ::read(fd, &c, 1) == 1 && c != '\n')
        line += c;
    const std::size_t at = line.find("http://");
    if (at == std::string::npos) return std::nullopt;
    return line.substr(at + 7);
}

}  // namespace outrider::cli
