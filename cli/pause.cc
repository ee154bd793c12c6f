// `outrider pause` asks the sidecar to hold requests, runs a command, and waits for the sidecar to resume.
// The sidecar keeps all deadlines (proxy/request/pause_policy.h), so it resumes even if this process dies.
#include <algorithm>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <ctime>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include <CLI/CLI.hpp>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/json/document.h"
#include "base/units.h"
#include "base/uv/loop.h"
#include "cli/commands.h"
#include "cli/common/admin_client.h"
#include "cli/common/executable.h"
#include "proxy/request/pause_policy.h"

namespace outrider::cli {

namespace {
using proxy::PauseState;

constexpr Duration kStatePollInterval = std::chrono::milliseconds(20);
constexpr Duration kRenewInterval = std::chrono::milliseconds(250);

// Blocks the signals that would end this process before it has released the pause. They stay blocked, because
// the process exits afterwards.
class BlockedSignals {
  public:
    BlockedSignals() {
        // With an inherited SIG_IGN, the kernel would discard the command's exit status.
        std::signal(SIGCHLD, SIG_DFL);
        sigemptyset(&blocked_);
        for (const int number : {SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM}) {
            struct sigaction action{};
            ::sigaction(number, nullptr, &action);
            // An ignored signal, such as SIGHUP under nohup, stays ignored.
            if (action.sa_handler != SIG_IGN) sigaddset(&blocked_, number);
        }
        ::pthread_sigmask(SIG_BLOCK, &blocked_, &command_mask_);
        sigdelset(&command_mask_, SIGUSR1);  // blocked only for outrider
    }

    // Waits for the next signal, and returns it. Returns nullopt if a child process ends or `time` elapses
    // first. `time` must be below one second.
    std::optional<siginfo_t> wait(Duration time) const {
        const timespec limit{0, static_cast<long>(time / std::chrono::nanoseconds(1))};
        siginfo_t info{};
        const int number = ::sigtimedwait(&blocked_, &info, &limit);
        return number > 0 && number != SIGCHLD ? std::optional(info) : std::nullopt;
    }

    // Returns the signal mask with which the command must start.
    const sigset_t& command_mask() const { return command_mask_; }

  private:
    sigset_t blocked_{};
    sigset_t command_mask_{};
};

// Controls one pause through the admin endpoint. The getters return what the sidecar has last reported.
class RemotePause {
  public:
    explicit RemotePause(config::HostPort admin) : admin_(std::move(admin)) {}

    Result<void> begin(const std::vector<std::string>& clusters, Duration timeout) {
        return post(
            fmt::format("/pause?timeout={}&cluster={}", to_string(timeout), fmt::join(clusters, ",")));
    }
    Result<void> renew() { return post("/pause/" + id_ + "/renew"); }
    Result<void> release() { return post("/pause/" + id_ + "/release"); }

    bool is(PauseState state) const { return state_ == proxy::pause_state_name(state); }
    const std::string& clusters() const { return clusters_; }
    bool has_health_check() const { return has_health_check_; }
    unsigned downloads() const { return downloads_; }

  private:
    Result<void> post(const std::string& path) {
        const auto response = admin_call(admin_, "POST", path, proxy::Pause::kLease);
        if (!response)
            return Error{unreachable_message(admin_, response.error().message), response.error().code};
        const auto json = json::parse_document(response->body);
        const std::string status = "the sidecar responded with status " + std::to_string(response->status);
        if (!json.is_object()) return Error{status};
        if (response->status != 200) return Error{json.value("detail", status)};

        id_ = json.value("id", "");
        state_ = json.value("state", "");
        has_health_check_ = json.value("health_check", /*default_value=*/false);
        downloads_ = json.value("downloads", 0U);
        const auto names = json.value("clusters", std::vector<std::string>());
        clusters_ = fmt::format("{}", fmt::join(names, ", "));
        return {};
    }

    const config::HostPort admin_;
    std::string id_;
    std::string state_;
    std::string clusters_;
    bool has_health_check_ = false;
    unsigned downloads_ = 0;
};

// Renews the pause until it leaves `state`. Fails if a signal arrives, or if a renewal fails.
Result<void> wait_while(RemotePause& remote, PauseState state, const BlockedSignals& signals) {
    while (remote.is(state)) {
        if (signals.wait(kStatePollInterval)) return Error{"interrupted by a signal"};
        if (auto renewed = remote.renew(); !renewed) return renewed;
    }
    return {};
}

// Starts the command. It shares this process's terminal, so that it can ask for a password. It keeps running
// if this process dies, because an interrupted restart could leave the service stopped.
Result<pid_t> spawn_command(const std::vector<std::string>& command, const BlockedSignals& signals) {
    std::vector<char*> argv;
    for (const std::string& word : command)
        argv.push_back(const_cast<char*>(word.c_str()));
    argv.push_back(nullptr);

    posix_spawnattr_t attributes;
    ::posix_spawnattr_init(&attributes);
    ::posix_spawnattr_setsigmask(&attributes, &signals.command_mask());
    ::posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    pid_t pid = -1;
    const int error = ::posix_spawnp(&pid, argv[0], nullptr, &attributes, argv.data(), environ);
    ::posix_spawnattr_destroy(&attributes);
    if (error == 0) return pid;
    return Error{"cannot start " + command[0] + ": " + uv::error_text(-error)};
}

// Returns the command's exit code as a shell reports it. Returns 1 if the command succeeded, but the pause
// ended while the command was still running.
int run_paused(RemotePause& remote, const std::vector<std::string>& command, const BlockedSignals& signals) {
    const Result<pid_t> pid = spawn_command(command, signals);
    if (!pid) return failed(pid.error().message);
    int status = 0;
    int code = 0;
    while (::waitpid(*pid, &status, WNOHANG) == 0) {
        // Forward a signal to the command, unless it came from the terminal (SI_KERNEL), which signals the
        // command itself.
        if (const auto info = signals.wait(kRenewInterval); info && info->si_code != SI_KERNEL)
            ::kill(*pid, info->si_signo);
        // A failed renewal is not an error, because the pause's lease lasts for several renewal intervals.
        if (code == 0 && remote.renew() && !remote.is(PauseState::kPaused))
            code = failed(fmt::format(
                "{}, but `{}` is still running; waiting for it to exit",
                remote.is(PauseState::kCommandTimeout) ? "the timeout has expired" : "the pause has ended",
                command[0]));
    }

    const int command_code = WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
    if (command_code == 0) return code;
    failed(command[0] + " failed with exit code " + std::to_string(command_code));
    return command_code;
}

// Waits until the requests in flight have ended, so that the command may run.
Result<void> wait_until_paused(RemotePause& remote, const BlockedSignals& signals) {
    if (auto waited = wait_while(remote, PauseState::kWaiting, signals); !waited) return waited;
    if (remote.is(PauseState::kBusy))
        return Error{"in-flight requests did not finish within half of the timeout"};
    if (!remote.is(PauseState::kPaused)) return Error{"the pause ended early"};
    return {};
}

// Releases the pause, and waits until the service responds. `deadline` only appears in a message.
Result<void> wait_for_resume(RemotePause& remote, Instant deadline, const BlockedSignals& signals) {
    if (auto released = remote.release(); !released) return released;
    if (remote.is(PauseState::kResuming)) {
        const Duration left = std::max<Duration>(deadline - uv::read_clock(), Duration(0));
        std::fprintf(stderr,
                     "outrider: holding requests until the service responds, for up to %d more seconds\n",
                     static_cast<int>(std::chrono::ceil<std::chrono::seconds>(left).count()));
    }
    if (auto waited = wait_while(remote, PauseState::kResuming, signals); !waited) return waited;
    if (remote.is(PauseState::kResumed)) return {};
    const char* const failure =
        remote.has_health_check() ? " did not pass its health check" : " did not respond";
    const std::string why = remote.is(PauseState::kNoResponse) ? "cluster " + remote.clusters() + failure
                                                               : "the command did not finish";
    return Error{why + " within the timeout; held requests got 503, and the sidecar has resumed"};
}

struct PauseOptions {
    AdminTarget target;
    std::vector<std::string> clusters;
    std::string timeout = "60s";
    std::vector<std::string> command;
};

// Runs `command` while the sidecar holds the requests for `clusters`, for at most `timeout`. An empty list
// selects the clusters of the local service. Returns the command's exit code if the command fails.
int pause_and_run(const AdminTarget& target, const std::vector<std::string>& clusters, Duration timeout,
                  const std::vector<std::string>& command) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);
    // Check the command first, so that a typo does not cause any requests to be held.
    if (const auto checked = check_executable(command[0]); !checked) return failed(checked.error().message);

    const BlockedSignals signals;
    RemotePause remote(*address);
    if (const auto begun = remote.begin(clusters, timeout); !begun)
        return failed("cannot pause: " + begun.error().message);
    const Instant deadline = uv::read_clock() + timeout;
    if (const auto paused = wait_until_paused(remote, signals); !paused) {
        (void)remote.release();
        return failed(paused.error().message + "; the command did not run");
    }

    if (const unsigned open = remote.downloads(); open != 0)
        std::fprintf(stderr, "outrider: %u %s still open, which the restart may interrupt\n", open,
                     open == 1 ? "download is" : "downloads are");
    const int code = run_paused(remote, command, signals);
    const auto resumed = wait_for_resume(remote, deadline, signals);
    const int resume_code = resumed ? 0 : failed(resumed.error().message);
    return code != 0 ? code : resume_code;
}

}  // namespace

void add_pause(CLI::App& app, int& code, CommandWords arguments) {
    const auto options = std::make_shared<PauseOptions>();
    auto* pause =
        app.add_subcommand("pause", "Hold requests while a command restarts your service: pause -- CMD ARG…");
    add_admin_options(*pause, options->target);
    pause
        ->add_option("--cluster", options->clusters,
                     "Pause this cluster; repeatable (default: those on this machine)")
        ->allow_extra_args(false)
        ->check(check_name);
    pause->add_option("--timeout", options->timeout, "Resume after at most this long (default 60s)")
        ->check(check_duration);
    pause
        ->add_option("command", options->command,
                     "The command to run; it must not return until your service's old process has exited")
        ->required();
    pause->callback([=, &code] {
        options->command = trailing_command(*pause, arguments);
        code = pause_and_run(options->target, options->clusters, *parse_duration(options->timeout),
                             options->command);
    });
}

}  // namespace outrider::cli
