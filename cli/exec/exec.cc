#include "cli/exec/exec.h"

#include <algorithm>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <map>
#include <memory>
#include <optional>
#include <random>

#include <CLI/CLI.hpp>
#include <fmt/format.h>
#include <nlohmann/json.hpp>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/json/document.h"
#include "base/log.h"
#include "base/printable.h"
#include "base/units.h"
#include "base/uv/poll.h"
#include "cli/common/admin_client.h"
#include "cli/exec/container_probe.h"
#include "cli/exec/program.h"
#include "cli/exec/wrapper_process.h"
#include "cli/inject/probes.h"
#include "config/text/syntax.h"
#include "control/leadership/exec/exec_protocol.h"
#include "control/leadership/exec/wrapper.h"

namespace outrider::cli {

namespace {
using leadership::Wrapper;

struct ExecOptions {
    AdminTarget admin;
    // Names a leadership group of the sidecar's configuration.
    std::string group;
    // The program must be healthy this soon after its start.
    Duration start_timeout{};
    // SIGKILL follows `stop_signal` after this time.
    Duration stop_timeout{};
    int stop_signal = SIGTERM;
    // The wrapper runs these probes of a Kubernetes container in place of kubelet.
    std::optional<ProbeSpecs> probes;
    // Holds the program and its arguments, and must not be empty.
    std::vector<std::string> command;
};

constexpr std::size_t kExecLineMax = 1000;

// Writes a line to stderr. The line is dropped if the write would block, because the wrapper must keep
// sending reports to the sidecar.
void say(const std::string& text) {
    write_lines_if_ready(STDERR_FILENO, "outrider exec: " + printable_text(text, kExecLineMax) + "\n");
}

std::uint64_t random_wrapper_id() {
    std::random_device device;
    return std::uniform_int_distribution<std::uint64_t>(1)(device);
}

// Returns an error message for an unexpected response to one of the wrapper's reports. The sidecar normally
// responds to each report with an order (see leadership::Wrapper).
std::string refusal_text(const std::string& address, const http::FetchResult& result) {
    const auto json = json::parse_document(result.body);
    const auto detail = json.find("detail");
    if (detail != json.end() && detail->is_string())
        return "the sidecar at " + address + " rejected this wrapper: " + detail->get<std::string>();
    return fmt::format(
        "the server at {} is not a sidecar's admin API (status {}); set --admin to the sidecar's "
        "admin.listen",
        address, result.head.status);
}

const char* stop_text(Wrapper::StopReason reason) {
    if (reason == Wrapper::StopReason::kOrdered)
        return "the sidecar requested it; see the sidecar's log for the reason";
    if (reason == Wrapper::StopReason::kLeaseEnds) return "its lease was not renewed in time";
    if (reason == Wrapper::StopReason::kNotLive) return "its liveness probe failed";
    return "its main process exited and left other processes running; the program must stay in the "
           "foreground";
}

// Connects a Wrapper to the sidecar, the signals and the program.
// The inherited timer runs step() at Wrapper::wake_at().
class WrapperShell final : uv::Poll::Handler, Timer {
  public:
    WrapperShell(uv::Loop& loop, const ExecOptions& options, const config::HostPort& admin, int signals)
        : loop_(loop),
          options_(options),
          admin_(admin),
          host_(std::make_shared<uv::NamedHost>(loop, admin.host, admin.port)),
          signals_(signals),
          core_(random_wrapper_id(), options.start_timeout, options.stop_timeout) {}

    int run() {
        const auto poll = uv::Poll::open(loop_, signals_, *this);
        if (!poll) return failed("cannot receive signals: " + poll.error().message);
        (*poll)->watch(/*readable=*/true, /*writable=*/false);
        step();
        loop_.run();
        if (exit_code_ != 0 || !killed_program_) return exit_code_;

        // The program was killed earlier. That can happen when all members of a group are stopped together,
        // and the lease runs out before this wrapper gets its own SIGTERM. Exiting with 0 would hide that the
        // program had no time to save its data.
        const int code = kExitSignalBase + SIGKILL;
        say(fmt::format(
            "exiting with code {}, because {} had to be killed earlier and may have lost unsaved data", code,
            name()));
        return code;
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
            killed_by_ctrl_c_ = true;
            core_.leave_at_once(uv::read_boot_clock());
        } else if (number == SIGTERM || number == SIGINT || number == options_.stop_signal || hung_up) {
            if (program_ && !core_.leaving())
                say("handing over leadership; " + name() + " will stop when its requests have finished" +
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

    // The other probes wait for the startup probe. If that probe never passes, --start-timeout ends the run.
    void poll_probes() {
        const auto passes = [&](const char* key) { return !probes_.contains(key) || probes_.at(key).poll(); };
        if (!passes("startupProbe")) {
            core_.on_probed(/*ready=*/false, /*live=*/true);
            return;
        }
        probes_.erase("startupProbe");
        core_.on_probed(passes("readinessProbe"), passes("livenessProbe"));
    }

    // With pid 1 the wrapper also reaps processes that it did not start.
    void reap() {
        for (;;) {
            int status = 0;
            const pid_t pid = ::waitpid(-1, &status, WNOHANG | __WALL);
            if (pid <= 0) break;
            if (program_) program_->on_reaped(pid);
            for (auto& [key, probe] : probes_)
                probe.on_reaped(pid, status);
        }

        if (!program_) return;
        if (program_->check_gone()) {
            say(name() + " " + program_->end_text(why_killed()));
            if (core_.leaving() && program_->exit_code() != kExitSignalBase + options_.stop_signal)
                exit_code_ = program_->exit_code();
            killed_program_ |= program_->was_killed();
            program_.reset();
            probes_.clear();
            core_.on_gone();
        } else if (program_->first_process_exited()) {
            core_.on_exited();
        }
    }

    std::string why_killed() const {
        if (core_.lease_ends_first()) return stop_text(Wrapper::StopReason::kLeaseEnds);
        return killed_by_ctrl_c_ ? "Ctrl-C was pressed again" : "it did not exit within --stop-timeout";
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
            got_order_ = true;
            say_state("connected to the sidecar; " + name() +
                      " will run while this member is the leader of " + options_.group);
            if (core_.on_order(*order, uv::read_boot_clock())) start(order->token);
            return;
        }

        core_.on_no_order();
        const std::string address = config::to_string(admin_);
        if (result.failure) {
            say_state("waiting for the sidecar at " + address + " (" + result.failure->reason +
                      "); check that it is running and that --admin is correct");
            return;
        }
        say_state(refusal_text(address, result));
        // Exit on a refusal only if the sidecar has never sent an order. A later refusal may come from a
        // sidecar that restarted with a wrong config file, so keep trying until its operator corrects the
        // file.
        if (!got_order_ && result.head.status < 500) {
            exit_code_ = 1;
            core_.leave();
        }
    }

    void start(leadership::Token token) {
        say(fmt::format("starting {} with fencing token {}", name(), token));
        const Launch launch{.command = options_.command,
                            .variables = {{"OUTRIDER_FENCING_TOKEN", std::to_string(token)}}};
        if (auto started = Program::start(launch, core_.kill_at())) {
            program_ = std::move(*started);
            if (!options_.probes) return;
            for (const auto& [key, spec] : *options_.probes)
                probes_.try_emplace(key, loop_, spec, /*passes_at_first=*/key == "livenessProbe");
        } else {
            say(name() + " could not start: " + started.error().message);
            core_.on_gone();
        }
    }

    // Prints the state of the connection to the sidecar, unless the last call printed the same text.
    void say_state(std::string text) {
        if (text != last_state_) say(text);
        last_state_ = std::move(text);
    }

    uv::Loop& loop_;
    const ExecOptions& options_;
    const config::HostPort admin_;
    const std::shared_ptr<uv::NamedHost> host_;
    const int signals_;  // from take_signals()
    const bool had_terminal_ = ::isatty(STDIN_FILENO) != 0;
    Wrapper core_;
    std::unique_ptr<Program> program_;
    std::map<std::string, ContainerProbe> probes_;
    http::Fetch report_;
    bool got_order_ = false;
    bool killed_by_ctrl_c_ = false;
    bool killed_program_ = false;  // stays set when the program restarts
    std::string last_state_;
    int exit_code_ = 0;
};

// Copies the running binary to `path`, for any user to run. The file appears atomically.
// Returns 0, or 1 with the reason on stderr.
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
                  "; choose a path in a directory that this user can write to");
}

// Returns after SIGTERM or SIGINT: 0, or the exit code of a program that did not stop cleanly. A wrapper that
// has ever had to kill its program returns 137 instead of 0. Returns 1 if the sidecar refuses the wrapper,
// and 126 or 127 if the program is not executable or is missing.
int exec_while_leading(const ExecOptions& options) {
    const Result<int> signals = take_signals();
    if (!signals) return failed(signals.error().message);
    const auto admin = admin_address(options.admin);
    if (!admin) return failed(admin.error().message);
    if (const int code = prepare_for_program(options.command.front()); code != 0) return code;

    uv::Loop loop;
    return WrapperShell(loop, options, reachable_address(*admin), *signals).run();
}

struct ExecCommandOptions {
    ExecOptions exec;
    std::string start_timeout = to_string(leadership::kDefaultStartTimeout);
    std::string stop_timeout = to_string(leadership::kDefaultStopTimeout);
    std::string copy_path;
};

std::string check_exec_timeout(const std::string& text) {
    const auto parsed = parse_duration(text);
    if (!parsed) return parsed.error().message;
    const bool fits = *parsed >= std::chrono::milliseconds(1) && *parsed <= leadership::kExecDurationMax;
    return fits ? "" : "must be between 1ms and 1h";
}

// Takes a signal as Docker does: QUIT, SIGQUIT or 3.
std::string signal_number(const std::string& text) {
    for (const int number : {SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH, SIGKILL}) {
        const std::string name = ::sigabbrev_np(number);
        if (text == name || text == "SIG" + name || text == std::to_string(number))
            return std::to_string(number);
    }
    throw CLI::ValidationError("expected TERM, INT, QUIT, HUP, USR1, USR2, WINCH or KILL");
}

}  // namespace

void add_exec(CLI::App& app, int& code, CommandWords arguments) {
    const auto options = std::make_shared<ExecCommandOptions>();
    auto* exec = app.add_subcommand(
        "exec", "Run a program only while the sidecar is the leader: exec --group NAME -- CMD ARG…");
    auto* group = exec->add_option("--group", options->exec.group,
                                   "The NAME of a [leadership.NAME] table with standby = \"cold\"")
                      ->check(check_name);
    add_admin_options(*exec, options->exec.admin);
    exec->add_option("--start-timeout", options->start_timeout,
                     "How long the program has to become healthy (default 60s)")
        ->check(check_exec_timeout);
    exec->add_option("--stop-timeout", options->stop_timeout,
                     "How long to wait after the stop signal before SIGKILL (default 10s)")
        ->check(check_exec_timeout);
    exec->add_option("--stop-signal", options->exec.stop_signal,
                     "The signal that stops the program, such as QUIT for nginx (default TERM)")
        ->transform(signal_number)
        ->type_name("TEXT");
    const auto take_probes = [options](const std::string& json) {
        const auto probes = parse_probes(json);
        if (!probes) throw CLI::ValidationError("--probes", probes.error().message);
        options->exec.probes = *probes;
    };
    exec->add_option_function<std::string>(
        "--probes", take_probes,
        "A container's startupProbe, readinessProbe and livenessProbe, as JSON. With this option, a failed "
        "health check does not restart the program");
    auto* program = exec->add_option("command", options->exec.command,
                                     "The program to run; it must stay in the foreground");
    auto* copy_to = exec->add_option("--copy-to", options->copy_path,
                                     "Copy this binary to a path for use in another container, and exit")
                        ->excludes(group, program);
    exec->callback([=, &code] {
        if (!copy_to->empty()) {
            code = copy_own_binary(options->copy_path);
            return;
        }
        for (const CLI::Option* needed : {group, program}) {
            if (needed->empty()) throw CLI::RequiredError(needed->get_name());
        }
        options->exec.command = trailing_command(*exec, arguments);
        options->exec.start_timeout = *parse_duration(options->start_timeout);
        options->exec.stop_timeout = *parse_duration(options->stop_timeout);
        code = exec_while_leading(options->exec);
    });
}

}  // namespace outrider::cli
