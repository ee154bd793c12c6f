#include "cli/usage_advice.h"

#include <functional>
#include <span>
#include <string_view>
#include <vector>

#include <CLI/CLI.hpp>

#include "base/bytes.h"
#include "config/text/setting_topics.h"
#include "config/text/suggest.h"

namespace outrider::cli {
namespace {

// Advice for subcommands that users often guess but that do not exist. The first column names the parent
// command, and the second lists the guesses.
constexpr OptionAdvice kCommandAdvice[] = {
    {"outrider", "start serve server proxy up sidecar daemon -c --config --to --listen --keys ",
     "use `outrider run` to start a sidecar"},
    {"outrider", "stop shutdown quit down kill ", "use `outrider drain` or SIGTERM to stop a sidecar"},
    {"outrider", "restart -s ",
     "use `outrider reload` after a config change, or `outrider pause` to restart your service"},
    {"outrider", "status stats info ps monitor dashboard ui admin metrics alerts routes ",
     "use `outrider top` to see the state of a sidecar"},
    {"outrider", "health healthcheck ping ", "use `outrider ready` or `outrider live` to probe a sidecar"},
    {"outrider", "test lint verify configtest check-config -t ",
     "use `outrider validate FILE` to check a config file"},
    {"outrider", "init new generate config ",
     "use `outrider run --to PORT --print-config` to print a config file to start from"},
    {"outrider", "migrate setup sql ",
     "use `outrider schema postgres` to print the SQL that sets up a key store"},
    {"outrider", "install deploy kube-inject ",
     "use `outrider inject` to add the sidecar to Kubernetes manifests"},
    {"outrider", "log logs ",
     "a sidecar writes its own log to stderr, and by default its access log to stdout"},
    {"outrider", "idempotency ", "use `outrider keys` to inspect idempotency keys"},
    {"outrider ctl", "leader leaders election failover ",
     "use `outrider ctl leadership` to see or change a group's leader"},
    {"outrider ctl rollout", "rollback revert ",
     "use `outrider ctl rollout undo` to return to an earlier config version"},
    {"outrider", "-v -V ", "use `outrider version` to print the version"},
    {"keys", "get inspect describe ", "use `outrider keys show KEY` to see one key"},
    {"keys", "ls unknown ", "use `outrider keys list`, and --state to select keys"},
    {"keys", "delete del rm remove release purge clear expire ",
     "`outrider keys resolve KEY --not-executed` releases a key, after which a retry is executed again"},
    {"schema", "sql pg ", "use `outrider schema postgres` to print the SQL that sets up a key store"},
    {"snapshot ctl", "backup ", "use `outrider ctl snapshot save FILE` to back up the control plane"},
};

// Returns the advice of the first row for `command` in which `matches` accepts one of the listed guesses.
// Returns "" if there is no such row.
std::string find_advice(std::span<const OptionAdvice> rows, const CLI::App& command,
                        const std::function<bool(std::string_view)>& matches) {
    const auto has_word = [](std::string_view list, const auto& is_wanted) {
        while (!list.empty()) {
            if (is_wanted(take_until(list, ' '))) return true;
        }
        return false;
    };
    const auto is_command = [&](std::string_view name) { return name == command.get_name(); };
    for (const OptionAdvice& row : rows) {
        if (has_word(row.command, is_command) && has_word(row.options, matches))
            return std::string(row.advice);
    }
    return {};
}

// Returns the words that start `command`, such as "outrider keys list".
std::string full_name(const CLI::App& command) {
    const CLI::App* const parent = command.get_parent();
    return (parent == nullptr ? "" : full_name(*parent) + " ") + command.get_name();
}

std::vector<const CLI::App*> subcommands_of(const CLI::App& command) {
    return command.get_subcommands([](const CLI::App* one) { return !one->get_name().empty(); });
}

// Adds the commands called `name` at any depth below `command` to `out`.
void find_commands(const CLI::App& command, const std::string& name, std::vector<std::string>& out) {
    for (const CLI::App* one : subcommands_of(command)) {
        if (one->get_name() == name) out.push_back(full_name(*one));
        find_commands(*one, name, out);
    }
}

// Returns advice about a `word` that is not a subcommand of `command`, or "".
std::string command_advice(const CLI::App& command, const std::string& word) {
    const auto is_word = [&](std::string_view listed) { return listed == word; };
    if (std::string advice = find_advice(kCommandAdvice, command, is_word); !advice.empty()) return advice;
    if (word.ends_with(".toml")) return "use `outrider run FILE` to start a sidecar";

    std::vector<std::string> deeper;
    find_commands(command, word, deeper);
    return deeper.empty() ? "" : "use `" + outrider::joined(deeper, "` or `") + "`";
}

// Returns advice for a guessed option whose `topic` can be configured only in a config file. Returns "" if
// `topic` is null, or if the command is neither `run` nor `inject`.
std::string config_file_advice(const CLI::App& command, const config::Topic* topic) {
    const bool is_run = command.get_name() == "run";
    if (!is_run && command.get_name() != "inject") return {};
    if (topic == nullptr) return {};
    if (topic->example.empty()) return config::advice_of(*topic);
    return config::advice_of(*topic) + " of a config file" +
           (is_run ? "; start from --print-config" : ", and pass it with --config-file");
}

}  // namespace

const CLI::App& chosen_command(const CLI::App& app) {
    for (const CLI::App* command : app.get_subcommands()) {
        if (!command->get_name().empty()) return chosen_command(*command);
    }
    return app;
}

std::string unknown_command(const CLI::App& app) {
    const CLI::App& command = chosen_command(app);
    std::vector<std::string> names;
    for (const CLI::App* one : subcommands_of(command))
        names.push_back(one->get_name());
    if (names.empty() || command.get_require_subcommand_min() == 0) return {};

    const std::vector<std::string> words = app.remaining(/*recurse=*/true);
    const std::string word = words.empty() ? "" : words.front();
    const std::string advice = command_advice(command, word);
    std::string message = full_name(command) + " requires a command";
    if (!word.empty() && !word.starts_with('-')) {
        message = "\"" + word + "\" is not a command of " + full_name(command);
        if (advice.empty()) message += config::did_you_mean(word, names);
    }
    if (!advice.empty()) message += "; " + advice;
    return message + "; available commands: " + outrider::joined(names, ", ") + "\n";
}

std::string unknown_option_message(const CLI::App& command, const std::string& argument,
                                   std::span<const OptionAdvice> rows) {
    const std::string option = argument.substr(0, argument.find('='));
    const std::string message = "unknown option " + option;
    const auto is_option = [&](std::string_view listed) { return listed == option; };
    if (const std::string advice = find_advice(rows, command, is_option); !advice.empty())
        return message + "; " + advice;

    std::vector<std::string> known;
    for (const CLI::App* at = &command; at != nullptr;
         at = at->get_fallthrough() ? at->get_parent() : nullptr) {
        for (const CLI::Option* one : at->get_options()) {
            for (const std::string& name : one->get_lnames()) {
                if (name != "help") known.push_back("--" + name);
            }
        }
    }
    // Users of Go programs often write a long option with one dash, so add the second dash before looking for
    // a similar option.
    const bool lacks_dash = option.size() > 2 && !option.starts_with("--");
    const std::string similar = config::did_you_mean(lacks_dash ? "-" + option : option, known);
    if (!similar.empty()) return message + similar;

    // From here on, the advice is only a guess, so the message also lists the options.
    const auto is_part = [&](std::string_view listed) { return config::has_words(option, listed); };
    std::string advice = config_file_advice(command, config::topic_named("route", option));
    if (advice.empty()) advice = find_advice(rows, command, is_part);
    if (advice.empty()) advice = config_file_advice(command, config::topic_within("route", option));
    if (!advice.empty()) advice = "; " + advice;
    return message + advice + (known.empty() ? "" : "; available options: " + outrider::joined(known, ", "));
}

}  // namespace outrider::cli
