#include "cli/exec/exec.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <memory>
#include <random>
#include <sstream>

#include <fcntl.h>
#include <fmt/format.h>
#include <nlohmann/json.hpp>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/log.h"
#include "base/uv/poll.h"
#include "cli/common/admin_client.h"
#include "cli/exec/container_probe.h"
#include "cli/exec/descendants.h"
#include "cli/exec/program.h"
#include "config/text/syntax.h"
#include "control/leadership/exec/wrapper.h"

namespace outrider::cli {

namespace {
using leadership::Wrapper;

constexpr std::size_t kExecLineMax = 1000;

// Drops the line if stderr is blocked, because the wrapper must go on reporting.
void say(const std::string& text) {
    write_lines_if_ready(STDERR_FILENO, "outrider exec: " + text.substr(0, kExecLineMax) + "\n");
}

// Returns 0, or the exit code of a shell that cannot run `name`. A standby must not find that out only when
// it has to take over.
int check_program(const std::string& name) {
    std::vector<std::filesystem::path> candidates;
    if (name.find('/') != std::string::npos) {
        candidates.emplace_back(name);
    } else {
        const char* const path = std::getenv("PATH");
        std::istringstream directories(std::string(path != nullptr ? path : "/bin:/usr/bin") + ":");
        for (std::string directory; std::getline(directories, directory, ':');)
            candidates.push_back(std::filesystem::path(directory) / name);
    }
    bool exists = false;
    for (const std::filesystem::path& candidate : candidates) {
        std::error_code error;
        if (!std::filesystem::is_regular_file(candidate, error)) continue;
        if (::access(candidate.c_str(), X_OK) == 0) return 0;
        exists = true;
    }
    const bool is_script = name.find(' ') != std::string::npos;
    failed("cannot start " + name + ": " +
           (exists      ? "the file is not executable"
            : is_script ? "no such program; a shell command needs a shell: -- sh -c '...'"
                        : "no such program; check its name and PATH"));
    return exists ? 126 : 127;
}

// Returns a descriptor that delivers the signals. They are blocked, so they also reach a wrapper with pid 1.
int take_signals() {
    std::signal(SIGPIPE, SIG_IGN);
    // With an inherited SIG_IGN, the kernel would discard the exit status of each child.
    std::signal(SIGCHLD, SIG_DFL);
    std::signal(SIGTERM, SIG_DFL);
    sigset_t signals;
    sigemptyset(&signals);
    for (const int number : {SIGCHLD, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR2, SIGWINCH}) {
        struct sigaction action{};
        ::sigaction(number, nullptr, &action);
        if (action.sa_handler != SIG_IGN) sigaddset(&signals, number);  // as under nohup
    }
    ::sigprocmask(SIG_BLOCK, &signals, nullptr);
    return ::signalfd(-1, &signals, SFD_NONBLOCK | SFD_CLOEXEC);
}

// Otherwise one of the wrapper's own descriptors would get the number of a closed standard stream.
void open_standard_streams() {
    for (const int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
        if (::fcntl(fd, F_GETFD) < 0) ::open("/dev/null", O_RDWR);
    }
}

std::uint64_t draw_wrapper_id() {
    std::random_device device;
    return std::uniform_int_distribution<std::uint64_t>(1)(device);
}

std::string refusal_text(const std::string& address, const http::FetchResult& result) {
    const auto json = nlohmann::json::parse(result.body, nullptr, false);
    const auto detail = json.find("detail");
    if (detail != json.end() && detail->is_string())
        return "the sidecar at " + address + " refuses this wrapper: " + detail->get<std::string>();
    return fmt::format(
        "the server at {} is not a sidecar's admin endpoint (status {}); set --admin to the sidecar's "
        "admin.listen",
        address, result.head.status);
}

const char* stop_text(Wrapper::StopReason reason) {
    if (reason == Wrapper::StopReason::kOrdered) return "the sidecar asks for it; the sidecar's log says why";
    if (reason == Wrapper::StopReason::kLeaseEnds) return "its lease was not renewed in time";
    if (reason == Wrapper::StopReason::kNotLive) return "its liveness probe failed";
    return "its first process has exited and left others behind; a program must stay in the foreground";
}

// Connects a Wrapper to the sidecar, the signals and the program.
class WrapperShell final : uv::Poll::Handler, Timer {
  public:
    WrapperShell(uv::Loop& loop, const ExecOptions& options, const config::HostPort& admin, int signals)
        : loop_(loop),
          options_(options),
          admin_(admin),
          host_(std::make_shared<http::NamedHost>(loop, admin.host, admin.port)),
          signals_(signals),
          core_(draw_wrapper_id(), options.start_timeout, options.stop_timeout) {}

    int run() {
        const auto poll = uv::Poll::open(loop_, signals_, *this);
        if (!poll) return failed("cannot receive signals: " + poll.error().message);
        (*poll)->watch(true, false);
        step();
        loop_.run();
        return exit_code_;
    }

  private:
    const std::string& name() const { return options_.command.front(); }

    void on_timeout(Instant) override { step(); }
    void on_writable() override {}
    void on_readable() override {
        signalfd_siginfo info{};
        while (::read(signals_, &info, sizeof info) > 0)
            on_signal(static_cast<int>(info.ssi_signo), info.ssi_code == SI_KERNEL);
        step();
    }

    void on_signal(int number, bool from_terminal) {
        const bool hung_up = number == SIGHUP && had_terminal_ && ::isatty(STDIN_FILENO) == 0;
        if (number == SIGINT && from_terminal && core_.leaving()) {
            interrupted_ = true;
            core_.leave_at_once(uv::read_boot_clock());
        } else if (number == SIGTERM || number == SIGINT || number == options_.stop_signal || hung_up) {
            if (program_ && !core_.leaving())
                say("handing over; " + name() + " stops when its requests have finished" +
                    (from_terminal && !hung_up ? " (press Ctrl-C again to kill it)" : ""));
            core_.leave();
        } else if (number != SIGCHLD && program_) {
            program_->forward(number);
        }
    }

    void step() {
        reap();
        if (program_ && options_.probes) poll_probes();
        const Wrapper::Effects effects = core_.step(uv::read_boot_clock());
        if (program_) program_->set_kill_at(core_.kill_at());
        if (effects.terminate) {
            program_->terminate(options_.stop_signal);
            say("stopping " + name() + ", because " + stop_text(*effects.terminate));
        }
        if (effects.kill) program_->kill();
        if (effects.report) send(*effects.report);
        if (effects.exit) {
            report_.cancel();
            loop_.stop();
        } else {
            loop_.schedule(*this, std::max(core_.wake_at() - uv::read_boot_clock(), Duration(0)));
        }
    }

    // --start-timeout ends a program whose startup probe never passes.
    void poll_probes() {
        const auto passes = [&](const char* key) { return !probes_.contains(key) || probes_.at(key).poll(); };
        if (!passes("startupProbe")) return core_.on_probed(false, true);
        probes_.erase("startupProbe");
        core_.on_probed(passes("readinessProbe"), passes("livenessProbe"));
    }

    // With pid 1 the wrapper also reaps processes that it did not start.
    void reap() {
        int status = 0;
        for (pid_t pid = 0; (pid = ::waitpid(-1, &status, WNOHANG | __WALL)) > 0;) {
            if (program_) program_->on_reaped(pid);
            for (auto& [key, probe] : probes_)
                probe.on_reaped(pid, status);
        }
        if (!program_) return;
        if (program_->check_gone()) {
            say(name() + " " + program_->end_text(why_killed()));
            if (core_.leaving() && program_->exit_code() != 128 + options_.stop_signal)
                exit_code_ = program_->exit_code();
            program_.reset();
            probes_.clear();
            core_.on_gone();
        } else if (program_->exited()) {
            core_.on_exited();
        }
    }

    std::string why_killed() const {
        if (core_.lease_ends_first()) return stop_text(Wrapper::StopReason::kLeaseEnds);
        return interrupted_ ? "Ctrl-C was pressed again" : "it did not end within --stop-timeout";
    }

    void send(const leadership::WrapperReport& report) {
        http::FetchRequest request{
            .method = "POST",
            .path = "/leader/" + options_.group + "/exec",
            .authority = config::is_unix_socket(admin_.host) ? "localhost" : config::to_string(admin_),
            .fields = "Content-Type: application/json\r\nUser-Agent: outrider-cli\r\nConnection: close\r\n",
            .body = encode(report),
            .timeout = Wrapper::kReportTimeout};
        request.fields += kAdminField;
        report_ =
            http::fetch(loop_, {host_}, std::move(request), {.on_done = [this](http::FetchResult& result) {
                            on_response(result);
                            step();
                        }});
    }

    void on_response(const http::FetchResult& result) {
        const bool ok = !result.failure && result.head.status == 200;
        if (const auto order = ok ? leadership::decode_order(result.body) : std::nullopt) {
            accepted_ = true;
            note("connected to the sidecar; " + name() + " runs while this member leads " + options_.group);
            if (core_.on_order(*order, uv::read_boot_clock())) start(order->token);
            return;
        }
        core_.on_no_order();
        const std::string address = config::to_string(admin_);
        if (result.failure) {
            host_->rotate();
            note("waiting for the sidecar at " + address + " (" + result.failure->reason +
                 "); check that it runs, and --admin");
            return;
        }
        note(refusal_text(address, result));
        // A mistake at the start is fatal. Later a sidecar may restart with a wrong file, and then with a
        // right one.
        if (!accepted_ && result.head.status < 500) {
            exit_code_ = 1;
            core_.leave();
        }
    }

    void start(leadership::Token token) {
        say(fmt::format("starting {} with fencing token {}", name(), token));
        if (auto started = Program::start(options_.command, token, core_.kill_at())) {
            program_ = std::move(*started);
            if (!options_.probes) return;
            for (const auto& [key, spec] : *options_.probes)
                probes_.try_emplace(key, loop_, spec, key == "livenessProbe");
        } else {
            say(name() + " could not start: " + started.error().message);
            core_.on_gone();
        }
    }

    // Says how the connection to the sidecar is, if that has changed.
    void note(std::string text) {
        if (text != noted_) say(text);
        noted_ = std::move(text);
    }

    uv::Loop& loop_;
    const ExecOptions& options_;
    const config::HostPort admin_;
    const std::shared_ptr<http::NamedHost> host_;
    const int signals_;
    const bool had_terminal_ = ::isatty(STDIN_FILENO) != 0;
    Wrapper core_;
    std::unique_ptr<Program> program_;
    std::map<std::string, ContainerProbe> probes_;
    http::Fetch report_;
    bool accepted_ = false;
    bool interrupted_ = false;
    std::string noted_;
    int exit_code_ = 0;
};

}  // namespace

int copy_own_binary(const std::string& path) {
    namespace fs = std::filesystem;
    const std::string draft = path + ".part";
    std::error_code error;
    fs::copy_file("/proc/self/exe", draft, fs::copy_options::overwrite_existing, error);
    if (!error) fs::permissions(draft, static_cast<fs::perms>(0755), error);
    if (!error) fs::rename(draft, path, error);
    if (!error) return 0;
    ::unlink(draft.c_str());
    return failed("cannot copy this binary to " + path + ": " + error.message() +
                  "; name a file in a directory that this user may write to");
}

int exec_while_leading(const ExecOptions& options) {
    open_standard_streams();
    const int signals = take_signals();
    if (signals < 0) return failed("cannot receive signals: " + uv::error_text(-errno));
    const auto admin = admin_address(options.admin);
    if (!admin) return failed(admin.error().message);
    if (const int code = check_program(options.command.front()); code != 0) return code;
    if (!can_list_descendants())
        return failed("cannot watch the program's processes: mount /proc for this PID namespace");
    if (::prctl(PR_SET_CHILD_SUBREAPER, 1) != 0)
        return failed("cannot watch the program's processes: " + uv::error_text(-errno));
    uv::Loop loop;
    return WrapperShell(loop, options, reachable_address(*admin), signals).run();
}

}  // namespace outrider::cli
