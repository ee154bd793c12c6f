// Lists the subcommands, and runs the one that the command line names.
// The exit code is 0 after success, 1 after a failure, and 2 for wrong usage.
#include <algorithm>
#include <cstdio>

#include <CLI/CLI.hpp>

#include "base/expect.h"
#include "base/uv/rotation_signal.h"
#include "cli/check/check.h"
#include "cli/commands.h"
#include "cli/common/name_service.h"
#include "cli/ctl/ctl.h"
#include "cli/demo/demo.h"
#include "cli/demo/ledger/ledger_command.h"
#include "cli/exec/exec.h"
#include "cli/keys.h"
#include "cli/secrets.h"
#include "cli/top/top.h"
#include "cli/usage_advice.h"

namespace {

namespace cli = outrider::cli;

// Block SIGUSR1 (log rotation) from .preinit_array, which the loader runs before it initializes the
// libraries. That initialization takes milliseconds, during which the signal would otherwise end the process.
[[gnu::used, gnu::section(".preinit_array")]] void (*const kAtStart)() = outrider::uv::block_rotation_signal;

void add_help_and_version(CLI::App& app) {
    auto* help =
        app.add_subcommand("help", "Print this help, or a command's options, such as: help keys resolve");
    help->prefix_command()->callback([help, &app] {
        const std::vector<std::string> words = help->remaining();
        const CLI::App* command = &app;
        std::string name = app.get_name();
        for (const std::string& word : words) {
            const auto found =
                command->get_subcommands([&](const CLI::App* one) { return one->get_name() == word; });
            if (found.empty()) throw CLI::ValidationError("\"" + word + "\" is not a command of " + name);
            command = found.front();
            name += " " + word;
        }
        std::fputs(command->get_formatter()->make_help(command, name, CLI::AppFormatMode::Normal).c_str(),
                   stdout);
    });
    app.add_subcommand("version", "Print the version")->callback([] { std::puts(OUTRIDER_VERSION); });
}

// The help lists the groups, and the commands of each, in the order in which the commands are added.
void add_commands(CLI::App& app, int& code, cli::CommandWords arguments) {
    cli::add_demo(app, code);
    cli::add_run(app, code, arguments);
    cli::add_top(app, code);
    cli::add_keys(app, code);
    cli::add_validate(app, code);
    cli::add_schema(app, code);
    cli::add_inject(app, code);
    cli::add_check(app, code);
    cli::add_secrets(app, code);
    cli::add_ready(app, code);
    cli::add_live(app, code);
    cli::add_drain(app, code);
    cli::add_reload(app, code);
    cli::add_wait(app, code, arguments);
    cli::add_pause(app, code, arguments);
    cli::add_exec(app, code, arguments);
    cli::add_control(app, code);
    cli::add_ctl(app, code);
    outrider::demo::add_ledger(app, code);
    add_help_and_version(app);

    const auto group = [&app](const char* title, std::initializer_list<const char*> names) {
        for (const char* name : names)
            app.get_subcommand(name)->group(title);
    };
    group("Commands for getting started", {"demo", "run", "ledger", "help", "version"});
    group("Commands for a running sidecar", {"top", "keys", "ready", "live", "drain", "reload"});
    group("Commands for config files and schemas", {"validate", "schema"});
    group("Commands for Kubernetes", {"inject", "check", "secrets"});
    group("Commands that start your program", {"wait", "pause", "exec"});
    group("Commands for the control plane", {"control", "ctl"});
}

int run_command_line(int argc, char** argv) {
    const std::vector<std::string> arguments(argv, argv + argc);
    int code = 0;
    CLI::App app("Outrider is a sidecar proxy for request handling and resilience.", "outrider");

    // Disable CLI11's own configuration files, which Outrider does not use. In such a file, `ctl --key` and
    // the argument `key` would have the same name, and CLI11 2.7 rejects that conflict even if no file is
    // read.
    app.option_defaults()->configurable(false);
    app.set_version_flag("--version", OUTRIDER_VERSION);
    app.require_subcommand(1);
    add_commands(app, code, arguments);

    // CLI11 must not see the command that follows `run ... --`, because it would mistake the first word for
    // the config file.
    const bool is_run = argc > 1 && arguments[1] == "run";
    const auto parsed_end = is_run ? std::ranges::find(arguments, "--") : arguments.end();
    std::vector<const char*> words;
    for (auto word = arguments.begin(); word != parsed_end; ++word)
        words.push_back(word->c_str());
    try {
        app.parse(static_cast<int>(words.size()), words.data());
    } catch (const CLI::ParseError& error) {
        if (error.get_exit_code() == 0) return app.exit(error);
        cli::report_usage_error(app, arguments, error);
        return 2;
    }
    return code;
}

// Makes stdio write each line of stderr with one call. Without a buffer, fprintf may write a line in pieces,
// and the log's thread could write in between. This does not help std::cerr, which flushes after each `<<`.
void buffer_stderr_by_line() {
    static char buffer[BUFSIZ];
    std::setvbuf(stderr, buffer, _IOLBF, sizeof buffer);
}

}  // namespace

int main(int argc, char** argv) {
    buffer_stderr_by_line();
    outrider::uv::block_rotation_signal();  // musl has no .preinit_array
    outrider::set_expect_aborts(outrider::is_sanitized_build());
    cli::use_built_in_name_services();
    return run_command_line(argc, argv);
}
