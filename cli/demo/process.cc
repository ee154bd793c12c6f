#include "cli/demo/process.h"

#include <cerrno>
#include <csignal>
#include <fstream>
#include <sstream>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/result.h"
#include "cli/demo/script.h"

namespace outrider::cli::tour {
namespace {

constexpr int kCannotExecute = 127;
constexpr int kSignalExitBase = 128;

// Omits the variables that would point a child at the user's real sidecar, control plane or systemd.
std::vector<std::string> environment_with(const Variables& variables) {
    std::vector<std::string> entries;
    for (char** entry = environ; *entry != nullptr; ++entry) {
        const std::string text = *entry;
        const std::string name = text.substr(0, text.find('='));
        if (name.starts_with("OUTRIDER_") || name == "NOTIFY_SOCKET" || variables.contains(name)) continue;
        entries.push_back(text);
    }
    for (const auto& [name, value] : variables)
        entries.push_back(name + "=" + value);
    return entries;
}

std::vector<char*> null_terminated(std::vector<std::string>& words) {
    std::vector<char*> pointers;
    for (std::string& word : words)
        pointers.push_back(word.data());
    pointers.push_back(nullptr);
    return pointers;
}

void redirect_output(int descriptor, const char* path) {
    const int file = ::open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (file < 0 || ::dup2(file, descriptor) < 0) ::_exit(kCannotExecute);
}

}  // namespace

Process::Process(std::filesystem::path directory, Launch launch)
    : directory_(std::move(directory)), launch_(std::move(launch)) {}

void Process::start() {
    require(!pid_, "a process is started only while it does not run");
    // Allocate everything before the fork. Another thread may hold the allocator's lock at the fork, in which
    // case an allocation in the child would deadlock.
    std::vector<std::string> words = launch_.arguments;
    words.insert(words.begin(), "outrider");
    std::vector<std::string> environment = environment_with(launch_.variables);
    const std::vector<char*> argv = null_terminated(words);
    const std::vector<char*> envp = null_terminated(environment);
    const std::filesystem::path log = log_path();
    const pid_t parent = ::getpid();

    const pid_t pid = ::fork();
    if (pid < 0) throw ScenarioFailure{.reason = errno_error("cannot start a process", errno).message};
    if (pid == 0) {
        // Give the child its own process group, so that the terminal's Ctrl-C reaches only the demo.
        ::setpgid(0, 0);
        ::prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (::getppid() != parent) ::_exit(kCannotExecute);
        redirect_output(STDOUT_FILENO, launch_.is_server ? "/dev/null" : log.c_str());
        redirect_output(STDERR_FILENO, log.c_str());
        if (::chdir(directory_.c_str()) == 0) ::execve("/proc/self/exe", argv.data(), envp.data());
        ::_exit(kCannotExecute);
    }
    pid_ = pid;
    exit_code_.reset();
}

void Process::kill() {
    if (!pid_) return;
    ::kill(*pid_, SIGKILL);
    ::waitpid(*pid_, nullptr, 0);
    pid_.reset();
}

void Process::freeze() {
    if (!pid_) return;
    ::kill(*pid_, SIGSTOP);
    // With WNOWAIT, a child that has just died is left for exit_code() to reap.
    siginfo_t info{};
    ::waitid(P_PID, static_cast<id_t>(*pid_), &info, WSTOPPED | WEXITED | WNOWAIT);
}

void Process::thaw() {
    if (pid_) ::kill(*pid_, SIGCONT);
}

std::optional<int> Process::exit_code() {
    if (!pid_) return exit_code_;
    int status = 0;
    const pid_t reaped = ::waitpid(*pid_, &status, WNOHANG);
    if (reaped != *pid_) return std::nullopt;
    pid_.reset();
    exit_code_ = WIFEXITED(status) ? WEXITSTATUS(status) : kSignalExitBase + WTERMSIG(status);
    return exit_code_;
}

std::string Process::output() const {
    std::ostringstream text;
    text << std::ifstream(log_path()).rdbuf();
    return text.str();
}

}  // namespace outrider::cli::tour
