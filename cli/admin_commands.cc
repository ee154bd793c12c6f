// The short commands that call a sidecar's admin API, for probes and hooks: ready, live, drain, reload and
// wait.
#include <cerrno>
#include <cstdio>
#include <memory>

#include <CLI/CLI.hpp>
#include <nlohmann/json.hpp>
#include <unistd.h>

#include "base/json/document.h"
#include "base/terminal.h"
#include "base/units.h"
#include "base/uv/loop.h"
#include "base/uv/rotation_signal.h"
#include "cli/commands.h"
#include "cli/common/admin_client.h"
#include "cli/common/executable.h"
#include "config/text/syntax.h"

namespace outrider::cli {

namespace {

using namespace std::chrono_literals;
constexpr Duration kAdminPollInterval = 100ms;

struct ProbeOptions {
    AdminTarget target;
    std::string timeout = "2s";
};

struct DrainOptions {
    AdminTarget target;
    std::string timeout = "2s";
    std::string wait = "0s";
    bool inbound = false;
};

struct ReloadOptions {
    AdminTarget target;
    std::string timeout = "30s";
    std::string allow;
};

struct WaitOptions {
    AdminTarget target;
    std::string timeout = "60s";
    std::vector<std::string> command;
};

// Asks the sidecar to drain. With `inbound`, the sidecar still serves outgoing calls until SIGTERM.
// `timeout` bounds each request. Unless `wait` is 0, the command fails if the drain lasts longer than `wait`.
int drain(const AdminTarget& target, bool inbound, Duration timeout, Duration wait) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);
    const auto response = admin_call(*address, "POST", inbound ? "/drain?inbound" : "/drain", timeout);
    if (!response) return failed(unreachable_message(*address, response.error().message));
    if (response->status != 200) return failed("drain rejected: " + response->body);
    if (wait <= 0s) return 0;

    const Instant deadline = uv::read_clock() + wait;
    while (uv::read_clock() < deadline) {
        // The sidecar has exited if nothing responds. It has also exited if the response does not say
        // "draining", because that response comes from a new sidecar that has inherited the listening socket.
        const auto state = admin_call(*address, "GET", "/server_info", timeout);
        if (!state) return 0;
        const auto info = json::parse_document(state->body);
        if (!info.is_object() || !info.value("draining", /*default_value=*/false)) return 0;
        delay_for(kAdminPollInterval);
    }
    return failed("the sidecar is still running after " + to_string(wait));
}

// Asks the sidecar to read its file again, and prints the mistakes and warnings. With `allow_keys`, the
// sidecar also accepts a file with which it loses live idempotency keys.
int reload(const AdminTarget& target, Duration timeout, bool allow_keys) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);
    const auto response =
        admin_call(*address, "POST", allow_keys ? "/reload?allow=keys" : "/reload", timeout);
    if (!response) {
        const char* const hint = target.config_path.empty()
                                     ? ""
                                     : "; if you changed [admin] in the file, restart the sidecar instead";
        return failed(unreachable_message(*address, response.error().message) + hint);
    }

    const auto result = json::parse_document(response->body);
    if (!result.contains("messages")) return failed("reload rejected: " + response->body);
    for (const nlohmann::json& message : result["messages"]) {
        if (message.is_string()) print_escaped_line(stderr, message.get<std::string>());
    }
    if (response->status != 200) return failed("reload rejected; the previous configuration is still in use");
    std::printf("OK\n");
    return 0;
}

// Waits up to `timeout` for the sidecar to be ready, and then replaces this process by `command`, if given.
// The service's health is ignored, because `command` may be what starts the service.
int wait_and_exec(const AdminTarget& target, Duration timeout, const std::vector<std::string>& command) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);

    const Instant deadline = uv::read_clock() + timeout;
    for (;;) {
        const auto response = admin_call(*address, "GET", "/ready?sidecar", 1s);
        if (response && response->status == 200) break;
        if (uv::read_clock() >= deadline) {
            const std::string reason = response ? response->body : response.error().message;
            return failed("the sidecar at " + config::to_string(*address) + " is not ready after " +
                          to_string(timeout) + ": " + reason);
        }
        delay_for(kAdminPollInterval);
    }
    if (command.empty()) return 0;
    if (const auto checked = check_executable(command[0]); !checked) return failed(checked.error().message);

    std::vector<char*> argv;
    for (const std::string& word : command)
        argv.push_back(const_cast<char*>(word.c_str()));
    argv.push_back(nullptr);
    uv::release_rotation_signal();
    ::execvp(argv[0], argv.data());
    return failed("cannot start " + command[0] + ": " + uv::error_text(-errno));
}

}  // namespace

void add_ready(CLI::App& app, int& code) {
    const auto options = std::make_shared<ProbeOptions>();
    auto* ready =
        app.add_subcommand("ready", "Exit 0 if the sidecar and your service are ready (for probes)");
    add_admin_options(*ready, options->target);
    ready->add_option("--timeout", options->timeout, "Wait at most this long for the response")
        ->check(check_duration);
    ready->callback(
        [=, &code] { code = probe(options->target, "/ready", *parse_duration(options->timeout)); });
}

void add_live(CLI::App& app, int& code) {
    const auto options = std::make_shared<ProbeOptions>();
    auto* live =
        app.add_subcommand("live", "Exit 0 if the sidecar is running and its ports are open (for probes)");
    add_admin_options(*live, options->target);
    live->add_option("--timeout", options->timeout, "Wait at most this long for the response")
        ->check(check_duration);
    live->callback([=, &code] { code = probe(options->target, "/live", *parse_duration(options->timeout)); });
}

void add_drain(CLI::App& app, int& code) {
    const auto options = std::make_shared<DrainOptions>();
    auto* command = app.add_subcommand("drain", "Ask the sidecar to drain (for preStop hooks)");
    add_admin_options(*command, options->target);
    command->add_option("--timeout", options->timeout, "Wait at most this long for the response")
        ->check(check_duration);
    auto* inbound_flag = command->add_flag("--inbound", options->inbound,
                                           "Keep serving your service's outbound calls until SIGTERM");
    command
        ->add_option("--wait", options->wait,
                     "Wait for the sidecar to exit, for at most this long, such as 40s")
        ->check(check_duration)
        ->excludes(inbound_flag);
    command->callback([=, &code] {
        code = drain(options->target, options->inbound, *parse_duration(options->timeout),
                     *parse_duration(options->wait));
    });
}

void add_reload(CLI::App& app, int& code) {
    const auto options = std::make_shared<ReloadOptions>();
    auto* command =
        app.add_subcommand("reload", "Ask the sidecar to reload its config file, and print any errors");
    add_admin_options(*command, options->target);
    command->add_option("--timeout", options->timeout, "Wait at most this long for the response")
        ->check(check_duration);
    command
        ->add_option("--allow", options->allow,
                     "With `keys`, accept a config that loses unexpired idempotency keys")
        ->check(CLI::IsMember({"keys"}));
    command->callback([=, &code] {
        code = reload(options->target, *parse_duration(options->timeout), !options->allow.empty());
    });
}

void add_wait(CLI::App& app, int& code, CommandWords arguments) {
    const auto options = std::make_shared<WaitOptions>();
    auto* wait_for =
        app.add_subcommand("wait", "Wait until the sidecar is ready, then run a command: wait -- CMD ARG…");
    add_admin_options(*wait_for, options->target);
    wait_for->add_option("--timeout", options->timeout, "Give up after this long")->check(check_duration);
    wait_for->add_option("command", options->command, "The command to run");
    wait_for->callback([=, &code] {
        options->command = trailing_command(*wait_for, arguments);
        code = wait_and_exec(options->target, *parse_duration(options->timeout), options->command);
    });
}

}  // namespace outrider::cli
