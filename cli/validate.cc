// `outrider validate` checks a config file.
#include <cstdio>
#include <memory>
#include <optional>
#include <system_error>
#include <utility>

#include <CLI/CLI.hpp>

#include "base/secret.h"
#include "base/terminal.h"
#include "base/uv/identity_files.h"
#include "cli/commands.h"
#include "cli/upgrade_topics.h"
#include "config/load.h"
#include "config/load_control.h"
#include "config/text/source.h"
#include "proxy/discovery/discovery.h"

namespace outrider::cli {

namespace {

// Fails if the file of root certificates that a store names cannot be used.
Result<void> check_store_roots(const std::vector<config::StoreSettings>& stores) {
    for (const config::StoreSettings& store : stores) {
        if (store.ca.empty()) continue;
        if (const auto roots = uv::read_identity({"", "", store.ca}); !roots)
            return roots.error().with_context("store " + store.name);
    }
    return {};
}

// Returns a warning for each password_file that cannot be read, or that has a stray character.
std::vector<std::string> password_file_warnings(const std::vector<config::StoreSettings>& stores) {
    std::vector<std::string> out;
    for (const config::StoreSettings& store : stores) {
        if (store.password_file.empty()) continue;
        const Result<std::string> text = config::read_password_file(store.password_file);
        const std::string problem = text ? stray_character(*text) : text.error().message;
        if (!problem.empty()) out.push_back("store." + store.name + ".password_file: " + problem);
    }
    return out;
}

// Checks the file of a sidecar or of a control plane's node, without opening a socket. Prints OK on stdout,
// or else each error as "file:line:column: key: reason".
int validate(const std::string& config_path, bool names_upgrade_steps) {
    const bool is_control = config::is_control_file(config_path);
    bool valid = false;
    std::optional<tls::Files> files;
    Result<void> roots;
    std::vector<std::string> password_files;
    std::vector<config::Diagnostic> diagnostics;
    std::vector<UpgradeTopic> topics = {{"a control plane", "control"}};
    if (is_control) {
        config::ControlLoadResult loaded = config::load_control_file(config_path);
        valid = loaded.settings.has_value();
        if (valid) files = loaded.settings->tls;
        diagnostics = std::move(loaded.diagnostics);
    } else {
        config::LoadResult loaded = config::load_file(config_path);
        valid = loaded.settings.has_value();
        if (valid) topics = upgrade_topics(*loaded.settings);
        if (valid) roots = proxy::check_roots(loaded.settings->clusters);
        if (valid) password_files = password_file_warnings(loaded.settings->stores);
        if (valid && roots) roots = check_store_roots(loaded.settings->stores);
        if (valid) files = loaded.settings->tls;
        diagnostics = std::move(loaded.diagnostics);
    }

    for (const auto& diagnostic : diagnostics) {
        print_escaped_line(diagnostic.severity == config::Diagnostic::Severity::kError ? stdout : stderr,
                           config::to_string(diagnostic));
    }
    if (!valid) return 1;

    // Only warn about unusable certificates, because validation often runs on a build machine that does not
    // have the certificate files.
    if (const auto identity = uv::read_identity(files.value_or(tls::Files{})); !identity)
        print_escaped_line(stderr, config_path + ": warning: tls: " + identity.error().message);
    if (!roots) print_escaped_line(stderr, config_path + ": warning: " + roots.error().message);
    for (const std::string& problem : password_files)
        print_escaped_line(stderr, config_path + ": warning: " + problem);
    std::printf("OK\n");

    if (!names_upgrade_steps) return 0;
    std::printf("Follow these parts of \"Before you upgrade\" in CHANGELOG.md:\n  Every user\n");
    for (const UpgradeTopic& topic : topics)
        print_escaped_line(stdout, "  If you use " + topic.title + " (" + topic.setting + ")");
    return 0;
}

}  // namespace

void add_validate(CLI::App& app, int& code) {
    const auto config_path = std::make_shared<std::string>();
    auto* command = app.add_subcommand("validate", "Validate a configuration file; print OK or all errors");
    command->add_option("-c,--config,file", *config_path, "Configuration file (TOML)")->required();
    const auto upgrade = std::make_shared<bool>();
    command->add_flag("--upgrade", *upgrade,
                      "Also name the changelog's upgrade steps that apply to the file");
    command->callback([=, &code] { code = validate(*config_path, *upgrade); });
}

}  // namespace outrider::cli
