// `outrider control` runs one control-plane node.
#include <memory>

#include <CLI/CLI.hpp>

#include "base/log.h"
#include "base/terminal.h"
#include "cli/commands.h"
#include "cli/common/admin_client.h"
#include "config/load.h"
#include "config/load_control.h"
#include "control/node/process/control_process.h"

namespace outrider::cli {

namespace {

int run_control(const std::string& config_path) {
    init_log();
    const config::ControlLoadResult loaded = config::load_control_file(config_path);
    if (!loaded.settings && config::load_file(config_path).settings)
        return failed(config_path + " configures a sidecar; start it with: outrider run -c " +
                      shell_word(config_path));
    for (const auto& diagnostic : loaded.diagnostics)
        print_escaped_line(stderr, config::to_string(diagnostic));
    if (!loaded.settings) return 1;
    if (const auto level = set_log_level(loaded.settings->log_level); !level)
        return failed(level.error().message);
    return node::run_control(*loaded.settings, config_path);
}

}  // namespace

void add_control(CLI::App& app, int& code) {
    const auto config_path = std::make_shared<std::string>();
    auto* control = app.add_subcommand("control", "Run a control-plane node");
    control->add_option("-c,--config,file", *config_path, "Configuration file of the node (TOML)")
        ->required();
    control->callback([=, &code] { code = run_control(*config_path); });
}

}  // namespace outrider::cli
