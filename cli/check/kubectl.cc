#include "cli/check/kubectl.h"

#include <algorithm>
#include <cerrno>
#include <csignal>

#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/json/limits.h"
#include "base/printable.h"
#include "base/uv/loop.h"
#include "cli/common/admin_client.h"
#include "cli/common/executable.h"

namespace outrider::cli {
namespace {

constexpr Duration kKubectlTimeout = std::chrono::seconds(30);
constexpr Duration kKubectlPollInterval = std::chrono::milliseconds(20);
constexpr std::size_t kKubectlOutputMax = std::size_t{64} << 20;
constexpr std::size_t kKubectlMessageMax = 500;
// A pod controls this input. The largest list of pods that fits the output has about 2 million values.
constexpr json::Limits kKubectlLimits{.values_max = 4'000'000, .members_max = 20'000};

// Collects a child's output in memory. Unlike a pipe, it needs no reader while the child runs.
class CapturedOutput {
  public:
    CapturedOutput() = default;
    CapturedOutput(const CapturedOutput&) = delete;
    CapturedOutput& operator=(const CapturedOutput&) = delete;
    ~CapturedOutput() { ::close(fd_); }

    int fd() const { return fd_; }
    std::size_t size() const {
        return static_cast<std::size_t>(std::max<off_t>(::lseek(fd_, 0, SEEK_CUR), 0));
    }

    std::string last(std::size_t bytes) const {
        std::string text(std::min(size(), bytes), '\0');
        const ssize_t got = ::pread(fd_, text.data(), text.size(), static_cast<off_t>(size() - text.size()));
        return got < 0 ? std::string() : text;
    }

  private:
    const int fd_ = ::memfd_create("kubectl", MFD_CLOEXEC);
};

}  // namespace

Result<Json> run_kubectl(std::vector<std::string> arguments) {
    if (const auto checked = check_executable("kubectl"); !checked) return checked.error();
    arguments.insert(arguments.begin(), "kubectl");
    std::vector<char*> argv;
    for (std::string& word : arguments)
        argv.push_back(word.data());
    argv.push_back(nullptr);

    const CapturedOutput output;
    const CapturedOutput errors;
    posix_spawn_file_actions_t actions;
    ::posix_spawn_file_actions_init(&actions);
    ::posix_spawn_file_actions_adddup2(&actions, output.fd(), STDOUT_FILENO);
    ::posix_spawn_file_actions_adddup2(&actions, errors.fd(), STDERR_FILENO);
    pid_t pid = 0;
    const int error = ::posix_spawnp(&pid, argv[0], &actions, nullptr, argv.data(), environ);
    ::posix_spawn_file_actions_destroy(&actions);
    if (error != 0) return errno_error("cannot run kubectl", error);

    const Instant deadline = uv::read_clock() + kKubectlTimeout;
    int status = 0;
    while (::waitpid(pid, &status, WNOHANG) == 0) {
        if (uv::read_clock() >= deadline || output.size() + errors.size() > kKubectlOutputMax) {
            ::kill(pid, SIGKILL);
            ::waitpid(pid, &status, 0);
            return Error{"kubectl did not finish within 30 s, or printed more than 64 MiB"};
        }
        delay_for(kKubectlPollInterval);
    }
    if (status != 0) {
        std::string message = errors.last(kKubectlMessageMax);
        std::ranges::replace(message, '\n', ' ');
        return Error{"kubectl: " + printable_text(message.erase(message.find_last_not_of(' ') + 1))};
    }

    const std::string text = output.last(kKubectlOutputMax);
    if (!json::is_within(kKubectlLimits, text))
        return Error{"kubectl printed JSON that has too many values, or is nested too deeply"};
    Json parsed = Json::parse(text, nullptr, /*allow_exceptions=*/false);
    if (!parsed.is_object()) return Error{"kubectl did not print a JSON object"};
    return Result<Json>(std::move(parsed));
}

}  // namespace outrider::cli
