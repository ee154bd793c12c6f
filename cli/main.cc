// outrider: one binary, its subcommands. Exit codes: 0 clean, 1 configuration or start error, 2 usage.
#include <algorithm>
#include <cstdio>
#include <functional>

#include <CLI/CLI.hpp>

#include "base/expect.h"
#include "base/units.h"
#include "base/uv/rotation_signal.h"
#include "cli/admin_client.h"
#include "cli/commands.h"
#include "cli/ctl/ctl.h"
#include "cli/demo/demo.h"
#include "cli/demo/ledger/ledger_command.h"
#include "cli/exec/exec.h"
#include "cli/inject/inject.h"
#include "cli/keys.h"
#include "config/text/syntax.h"
#include "control/leadership/exec/exec_protocol.h"

#ifndef OUTRIDER_VERSION
#define OUTRIDER_VERSION "0.0.0"
#endif

namespace {

using outrider::Duration;
namespace cli = outrider::cli;

// The loader calls this before it initialises the libraries, which takes milliseconds.
[[gnu::used, gnu::section(".preinit_array")]] void (*const kAtStart)() = outrider::uv::block_rotation_signal;

// Checks a duration for CLI11.
std::string check_duration(const std::string& text) {
    return outrider::error_message(outrider::parse_duration(text));
}

std::string check_exec_timeout(const std::string& text) {
    const auto parsed = outrider::parse_duration(text);
    if (!parsed) return parsed.error().message;
    const bool fits =
        *parsed >= std::chrono::milliseconds(1) && *parsed <= outrider::leadership::kExecDurationMax;
    return fits ? "" : "must be between 1ms and 1h";
}

std::string check_name(const std::string& text) {
    return outrider::error_message(outrider::config::parse_name(text));
}

// The message omits the text, which may be a store's URL with its password.
std::function<std::string(const std::string&)> check_with(bool (*is_valid)(std::string_view),
                                                          const char* what) {
    return [=](const std::string& text) { return is_valid(text) ? "" : std::string("expected ") + what; };
}

// Returns a message that lists the valid commands if one is missing or unknown, or else an empty string.
std::string unknown_command(const CLI::App& app) {
    const CLI::App* last = &app;
    while (!last->get_subcommands().empty())
        last = last->get_subcommands().front();
    const auto is_named = [](const CLI::App* one) { return !one->get_name().empty(); };
    const auto commands = last->get_subcommands(is_named);
    if (commands.empty() || last->get_require_subcommand_min() == 0) return {};
    std::string path;
    for (const CLI::App* at = last; at->get_parent() != nullptr; at = at->get_parent())
        path = " " + at->get_name() + path;
    std::string names;
    for (const CLI::App* command : commands)
        names += (names.empty() ? "" : ", ") + command->get_name();
    const std::vector<std::string> words = app.remaining(true);
    if (words.empty() || words.front().starts_with('-'))
        return "outrider" + path + " needs a command; there are " + names + "\n";
    return "\"" + words.front() + "\" is not a command of outrider" + path + "; there are " + names + "\n";
}

constexpr const char* kDashesHint = "put `--` before the command, so that it keeps its own options";

// Returns the command at the end of `arguments`. CLI11's own copy has words such as [a,b] split up.
std::vector<std::string> trailing_command(const CLI::App& app, std::span<const std::string> arguments) {
    // In `pause sh -c true`, outrider would take -c for its own option.
    const auto is_option = [](const CLI::Option* one) { return one->nonpositional(); };
    if (!std::ranges::is_partitioned(app.parse_order(), is_option)) throw CLI::ValidationError(kDashesHint);
    const auto dashes = std::ranges::find(arguments, "--");
    auto first = arguments.end();
    for (auto words = std::ranges::count_if(app.parse_order(), std::not_fn(is_option)); words > 0;) {
        if (--first != dashes) --words;
    }
    return {first, arguments.end()};
}

// Returns the unknown options before `--`. CLI11 takes the value of such an option for the command, and then
// complains about the real command.
std::vector<std::string> unknown_options(const CLI::App& app, std::span<const std::string> arguments) {
    const auto dashes = std::ranges::find(arguments, "--");
    if (dashes == arguments.end()) return {};
    std::vector<std::string> words = app.remaining(true);
    std::erase_if(words, [&](const std::string& word) {
        return !word.starts_with('-') || std::find(arguments.begin(), dashes, word) == dashes;
    });
    return words;
}

}  // namespace

int main(int argc, char** argv) {
    outrider::uv::block_rotation_signal();  // musl has no .preinit_array
    outrider::set_expect_aborts(outrider::is_sanitized_build());
    CLI::App app{"A proxy beside your service: a payment sent twice is booked once."};
    app.set_version_flag("--version", OUTRIDER_VERSION);
    app.require_subcommand(1);
    int code = 0;

    std::string config_path;
    auto* run = app.add_subcommand("run", "Run the sidecar: run --to 3000, or run -c FILE");
    outrider::config::Shorthand shorthand;
    bool print_config = false;
    auto* file = run->add_option("-c,--config,file", config_path, "Configuration file (TOML)");
    auto* to = run->add_option("--to", shorthand.to,
                               "Serve this application without a file: PORT, HOST:PORT, URL or unix:/path")
                   ->excludes(file);
    // An unset shell variable must not turn the keys off unnoticed.
    const auto not_empty = [](const std::string& text) {
        return std::string(text.empty() ? "is empty" : "");
    };
    run->add_option("--listen", shorthand.listen, "Where clients connect (default 127.0.0.1:8080)")
        ->needs(to);
    run->add_option(
           "--keys", shorthand.keys,
           "Keep idempotency keys in this directory, or at this postgres://, redis:// or rediss:// URL")
        ->needs(to)
        ->check(not_empty);
    run->add_option("--admin", shorthand.admin, "Admin endpoint (default 127.0.0.1:9901, or any free port)")
        ->needs(to);
    run->add_flag("--print-config", print_config, "Print these options as a configuration file, and exit")
        ->needs(to);
    run->callback([&] {
        if (file->empty() && to->empty()) throw CLI::RequiredError("--to or --config");
        code = to->empty() ? cli::run_sidecar(config_path) : cli::run_shorthand(shorthand, print_config);
    });

    auto* control = app.add_subcommand("control", "Run one node of the control plane's quorum");
    control->add_option("-c,--config,file", config_path, "Configuration file of the node (TOML)")->required();
    control->callback([&] { code = cli::run_control(config_path); });

    auto* validate = app.add_subcommand("validate", "Check a configuration; prints OK or every error");
    validate->add_option("-c,--config,file", config_path, "Configuration file (TOML)")->required();
    validate->callback([&] { code = cli::validate(config_path); });

    auto* schema = app.add_subcommand("schema", "Print a schema, for editors or for PostgreSQL");
    schema->require_subcommand(1);
    schema->add_subcommand("config", "The JSON Schema of a sidecar's configuration file")->callback([&] {
        code = cli::print_config_schema();
    });
    schema->add_subcommand("postgres", "The SQL that a store of kind postgres needs")->callback([&] {
        code = cli::print_postgres_schema();
    });

    std::string manifests;
    cli::InjectOptions inject_options;
    auto* inject =
        app.add_subcommand("inject", "Add the sidecar to Kubernetes workloads; prints the manifests");
    inject->add_option("-f,--file", manifests, "Manifests (YAML, JSON); - is standard input")->required();
    inject
        ->add_option("--image", inject_options.image, "The sidecar's image, where your cluster pulls it from")
        ->check(check_with(cli::is_image, "the name of an image"));
    inject
        ->add_option("--keys-secret", inject_options.keys_secret,
                     "Share idempotency keys in the store whose URL this Secret has under `url`; or NAME/KEY")
        ->check(check_with(cli::is_secret_reference, "a Secret's NAME or NAME/KEY"));
    inject->add_flag("--leader", inject_options.leader,
                     "Send all requests to one replica, elected by a Lease");
    inject->add_flag("--exec", inject_options.exec, "Like --leader, and only that replica runs the program");
    inject->add_option("--config", inject_options.config, "Use sidecar.toml of this ConfigMap")
        ->check(check_with(cli::is_object_name, "the name of a ConfigMap"));
    inject->callback([&] { code = cli::inject_manifests(manifests, inject_options); });

    cli::AdminTarget target;
    std::string timeout = "2s";
    auto* ready =
        app.add_subcommand("ready", "Exit 0 when the sidecar and its application can serve (for probes)");
    cli::add_admin_options(*ready, target);
    ready->add_option("--timeout", timeout, "Wait at most this long for the response")->check(check_duration);
    ready->callback([&] { code = cli::probe(target, "/ready", *outrider::parse_duration(timeout)); });

    auto* live =
        app.add_subcommand("live", "Exit 0 when the sidecar runs and its ports are open (for probes)");
    cli::add_admin_options(*live, target);
    live->add_option("--timeout", timeout, "Wait at most this long for the response")->check(check_duration);
    live->callback([&] { code = cli::probe(target, "/live", *outrider::parse_duration(timeout)); });

    std::string wait = "0s";
    auto* drain = app.add_subcommand("drain", "Ask the sidecar to drain (for preStop hooks)");
    cli::add_admin_options(*drain, target);
    drain->add_option("--timeout", timeout, "Wait at most this long for the response")->check(check_duration);
    bool inbound = false;
    auto* inbound_flag =
        drain->add_flag("--inbound", inbound, "Keep serving the application's outgoing calls until SIGTERM");
    drain->add_option("--wait", wait, "Return when the sidecar has ended, or after this time, such as 40s")
        ->check(check_duration)
        ->excludes(inbound_flag);
    drain->callback([&] {
        code =
            cli::drain(target, inbound, *outrider::parse_duration(timeout), *outrider::parse_duration(wait));
    });

    std::string reload_timeout = "30s";
    auto* reload =
        app.add_subcommand("reload", "Ask the sidecar to read its file again; prints the mistakes");
    cli::add_admin_options(*reload, target);
    reload->add_option("--timeout", reload_timeout, "Wait at most this long for the response")
        ->check(check_duration);
    reload->callback([&] { code = cli::reload(target, *outrider::parse_duration(reload_timeout)); });

    std::string wait_timeout = "60s";
    const std::vector<std::string> arguments(argv, argv + argc);
    std::vector<std::string> command;
    auto* wait_for =
        app.add_subcommand("wait", "Wait until the sidecar is ready, then run a command: wait -- CMD ARG…");
    cli::add_admin_options(*wait_for, target);
    wait_for->add_option("--timeout", wait_timeout, "Give up after this long")->check(check_duration);
    wait_for->add_option("command", command, "What to run");
    wait_for->callback([&] {
        command = trailing_command(*wait_for, arguments);
        code = cli::wait_and_exec(target, *outrider::parse_duration(wait_timeout), command);
    });

    std::vector<std::string> clusters;
    auto* pause = app.add_subcommand(
        "pause", "Hold requests while a command restarts the application: pause -- CMD ARG…");
    cli::add_admin_options(*pause, target);
    pause
        ->add_option("--cluster", clusters, "Pause this cluster; repeatable (default: those on this machine)")
        ->allow_extra_args(false)
        ->check(check_name);
    pause->add_option("--timeout", wait_timeout, "Resume after this long at the latest (default 60s)")
        ->check(check_duration);
    pause->add_option("command", command, "What to run; it must return only when the old application is gone")
        ->required();
    pause->callback([&] {
        command = trailing_command(*pause, arguments);
        code = cli::pause_and_run(target, clusters, *outrider::parse_duration(wait_timeout), command);
    });

    cli::ExecOptions exec_options;
    std::string start_timeout = outrider::to_string(outrider::leadership::kDefaultStartTimeout);
    std::string stop_timeout = outrider::to_string(outrider::leadership::kDefaultStopTimeout);
    auto* exec = app.add_subcommand(
        "exec", "Run a program only while the sidecar leads: exec --group NAME -- CMD ARG…");
    auto* group = exec->add_option("--group", exec_options.group,
                                   "The NAME of a [leadership.NAME] with standby = \"cold\"")
                      ->check(check_name);
    cli::add_admin_options(*exec, exec_options.admin);
    exec->add_option("--start-timeout", start_timeout, "The program must be healthy this soon (default 60s)")
        ->check(check_exec_timeout);
    exec->add_option("--stop-timeout", stop_timeout, "The time between SIGTERM and SIGKILL (default 10s)")
        ->check(check_exec_timeout);
    auto* program = exec->add_option("command", command, "What to run; it must stay in the foreground");
    std::string copy_path;
    auto* copy_to =
        exec->add_option("--copy-to", copy_path, "Only copy this binary to a path, for another container")
            ->excludes(group, program);
    exec->callback([&] {
        if (!copy_to->empty()) {
            code = cli::copy_own_binary(copy_path);
            return;
        }
        for (const CLI::Option* needed : {group, program}) {
            if (needed->empty()) throw CLI::RequiredError(needed->get_name());
        }
        exec_options.command = trailing_command(*exec, arguments);
        exec_options.start_timeout = *outrider::parse_duration(start_timeout);
        exec_options.stop_timeout = *outrider::parse_duration(stop_timeout);
        code = cli::exec_while_leading(exec_options);
    });

    bool once = false;
    auto* top =
        app.add_subcommand("top", "Show what is wrong, traffic, routes, clusters and leaders; q ends it");
    cli::add_admin_options(*top, target);
    top->add_flag("--once", once, "Print it once, without colours");
    top->callback([&] { code = cli::top(target, once); });

    cli::DemoOptions demo_options;
    auto* demo = app.add_subcommand(
        "demo", "See what outrider does: a restart under load, a payment sent three times");
    demo->add_option("--port", demo_options.port, "The sidecar's port (another one when taken)");
    demo->add_option("--admin-port", demo_options.admin_port, "The admin endpoint's port (likewise)");
    auto* demo_leader = demo->add_subcommand(
        "leader", "See one of three instances lead: its sidecar is killed, the next leader is paused");
    demo_leader->fallthrough();
    demo_leader
        ->add_option("--lease", demo_options.lease, "2s to 60s; the demonstration lasts ten times that")
        ->check(check_duration);
    demo->callback(
        [&] { code = demo_leader->parsed() ? cli::demo_leader(demo_options) : cli::demo(demo_options); });

    cli::add_keys(app, code);
    outrider::demo::add_ledger(app, code);
    cli::add_ctl(app, code);

    try {
        app.parse(argc, argv);
    } catch (const CLI::RequiredError& e) {
        const std::string unknown = unknown_command(app);
        if (unknown.empty()) return app.exit(e) == 0 ? 0 : 2;
        std::fputs(unknown.c_str(), stderr);
        return 2;
    } catch (const CLI::ExcludesError& e) {
        // The value of an unknown option is taken for the file, which hides the real mistake.
        if (app.remaining_size(true) == 0) {
            app.exit(e);
        } else {
            app.exit(CLI::ExtrasError(app.remaining(true)));
        }
        return 2;
    } catch (const CLI::ExtrasError& e) {
        const std::vector<std::string> unknown = unknown_options(app, arguments);
        app.exit(unknown.empty() ? e : CLI::ExtrasError(unknown));
        if (unknown.empty() && !command.empty()) cli::failed(kDashesHint);
        return 2;
    } catch (const CLI::ParseError& e) {
        return app.exit(e) == 0 ? 0 : 2;
    }
    return code;
}
