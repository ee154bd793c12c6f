#include "cli/usage_advice.h"

#include <cstdio>
#include <functional>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include <CLI/CLI.hpp>

#include "base/bytes.h"
#include "base/contains.h"
#include "cli/common/admin_client.h"
#include "config/text/setting_topics.h"
#include "config/text/suggest.h"

namespace outrider::cli {
namespace {

// Says what to use instead of some options or commands that do not exist.
struct OptionAdvice {
    std::string_view command;  // one or more names
    std::string_view options;  // each followed by a space
    std::string_view advice;
};

// Advice for options that users often guess but that do not exist. These guesses are spelled so differently
// from the real options that a "did you mean" suggestion would not help.
constexpr OptionAdvice kOptionAdvice[] = {
    {"run", "--ttl --window --expire ", "use --key-ttl to set how long idempotency keys are kept"},
    {"run", "--header --idempotency-header ", "use --key-header to name the header with the idempotency key"},
    {"run", "-p --port --host --bind ",
     "use --listen for the address that clients connect to, and --to for your service"},
    {"run", "--upstream --backend --target ", "use --to for the address of your service"},
    {"run", "--store --redis --postgres --db ", "use --keys for the directory or URL of the key store"},
    {"run", "--path --route ",
     "--keys protects all paths; to configure individual routes, start from --print-config"},
    {"run inject", "--fence --fenced ",
     "use --exactly-once with a path such as /pay, or with `true` for all paths"},
    {"inject", "--keys --store ", "use --keys-secret to name a Secret that holds the key store's URL"},
    {"inject", "--key-header --key-ttl --header --ttl ",
     "set idempotency.header or idempotency.ttl in a file, and pass it with --config-file"},
    {"run", "--retention --expiry --expiration ", "use --key-ttl to set how long idempotency keys are kept"},
    {"run", "--idempotency --idempotent --dedup --database --dsn --storage --data --dir ",
     "use --keys for the directory or URL of the key store"},
    {"run", "--addr --address -l -b ",
     "use --listen for the address that clients connect to, and --to for your service"},
    {"run", "--app --app-port --proxy --proxy-pass --forward --origin --url --endpoint --cluster ",
     "use --to for the address of your service"},
    {"run", "--idempotency-key --key-name ", "use --key-header to name the header with the idempotency key"},
    {"run", "--name ", "use --service for the name of your service"},
    {"run", "--trust-proxy --trusted-proxies --trust-forwarded --forwarded --real-ip ",
     "use --behind-proxy if all clients connect through a proxy that sets X-Forwarded-For"},
    {"run", "--admin-port --admin-addr --admin-address --admin-listen --metrics --metrics-port --ui ",
     "use --admin for the address of the admin API, which also serves /metrics"},
    {"run", "--exec --cmd --command ", "put `--` before the command that starts your service"},
    {"run", "-d --daemon --detach --background ",
     "Outrider stays in the foreground; use a service manager such as systemd"},
    {"run", "-t --test --check --dry-run --validate ", "use `outrider validate FILE` to check a config file"},
    {"run", "--watch --reload ", "use `outrider reload` or SIGHUP to reload the config file"},
    {"run", "--require --require-key ",
     "write require = true in [route.idempotency] of a config file; start from --print-config"},
    {"run", "-v --verbose --debug ",
     "write level = \"debug\" in [log] of a config file; start from --print-config"},
    {"run validate control", "-f --file --conf --config-file --config-path ", "use -c for the config file"},
    {"inject", "--redis --postgres --database --db --secret --idempotency ",
     "use --keys-secret to name a Secret that holds the key store's URL"},
    {"inject", "-c ", "use --config-file for a TOML file, and -f for the manifests"},
    {"inject", "-o --output -i --in-place --dry-run --apply ",
     "inject only prints the manifests; redirect them to a file, or pipe them to `kubectl apply -f -`"},
    {"inject", "-n --namespace ", "pass the namespace to kubectl, or set it in the manifests"},
    {"inject", "--port --to --upstream ",
     "set the annotation outrider/upstream to choose the port of your service"},
    {"inject", "--leader-election --elect ", "use --leader to send all requests to one replica"},
    {"inject", "--singleton ", "use --exec to run the program on only one replica"},
    {"check", "-c --config -f --file ",
     "use `outrider validate FILE` to check a config file; check inspects a Kubernetes workload"},
    {"list", "--unknown --pending --completed ", "use --state, such as --state unknown"},
    {"resolve", "--done --success --succeeded --committed --completed ",
     "use --executed if the request took effect"},
    {"resolve", "--failed --release --retry --delete --unexecuted ",
     "use --not-executed only if the request had no effect"},
    {"exec", "--leader --leadership --name --election ",
     "use --group for the name of the [leadership.NAME] table"},
    {"apply", "-f --file -c --config ", "pass the file as an argument, without an option"},
};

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

// Returns the command that the user named, such as `keys list`.
const CLI::App& chosen_command(const CLI::App& app) {
    for (const CLI::App* command : app.get_subcommands()) {
        if (!command->get_name().empty()) return chosen_command(*command);
    }
    return app;
}

// Returns a message that lists the valid commands if one is missing or unknown, or else an empty string.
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

// Returns the error for an `argument` that is not an option of `command`. It names only the option, because
// the option's value can be a URL with a password.
std::string unknown_option_message(const CLI::App& command, const std::string& argument) {
    const std::string option = argument.substr(0, argument.find('='));
    const std::string message = "unknown option " + option;
    const auto is_option = [&](std::string_view listed) { return listed == option; };
    if (const std::string advice = find_advice(kOptionAdvice, command, is_option); !advice.empty())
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
    if (advice.empty()) advice = find_advice(kOptionAdvice, command, is_part);
    if (advice.empty()) advice = config_file_advice(command, config::topic_within("route", option));
    if (!advice.empty()) advice = "; " + advice;
    return message + advice + (known.empty() ? "" : "; available options: " + outrider::joined(known, ", "));
}

// Returns the first value of an option, unless the option is missing or the parse failed before reading it.
std::optional<std::string> accepted_value(const CLI::App& command, const std::string& name) {
    const CLI::Option* const option = command.get_option_no_throw(name);
    if (option == nullptr || option->empty() || !option->get_callback_run()) return std::nullopt;
    return option->results().front();
}

// Returns the first argument before `--` that is neither a known option nor the value of a known option.
// Returns "" if there is none. CLI11's own error often blames a later argument, because CLI11 mistakes the
// value of an unknown option for a file or a command.
std::string first_stray_argument(const CLI::App& app, CommandWords arguments) {
    const CLI::App& command = chosen_command(app);
    std::vector<std::string> stray = app.remaining(/*recurse=*/true);
    if (const auto program = accepted_value(command, "command")) stray.push_back(*program);
    if (command.get_name() == "run" && !accepted_value(command, "--to").value_or("").empty()) {
        const std::string file = accepted_value(command, "--config").value_or("");
        if (!file.ends_with(".toml")) stray.push_back(file);
    }

    for (std::size_t i = 1; i < arguments.size() && arguments[i] != "--"; ++i) {
        const std::string& previous = arguments[i - 1];
        const CLI::Option* option =
            previous.starts_with('-') ? command.get_option_no_throw(previous) : nullptr;
        const bool is_value = option != nullptr && option->get_items_expected_min() > 0;
        if (!is_value && contains(stray, arguments[i])) return arguments[i];
    }
    return {};
}

}  // namespace

void report_usage_error(const CLI::App& app, CommandWords arguments, const CLI::ParseError& error) {
    const bool is_missing = dynamic_cast<const CLI::RequiredError*>(&error) != nullptr;
    if (const std::string unknown = is_missing ? unknown_command(app) : ""; !unknown.empty()) {
        std::fputs(unknown.c_str(), stderr);
        return;
    }

    const CLI::App& command = chosen_command(app);
    const std::string stray = first_stray_argument(app, arguments);
    // `help` accepts any words, and reports unknown ones itself.
    if (stray.starts_with('-') && !command.get_prefix_command()) {
        failed(unknown_option_message(command, stray));
        std::fputs("Run with --help for more information.\n", stderr);
        return;
    }

    const bool has_extras = dynamic_cast<const CLI::ExtrasError*>(&error) != nullptr;
    const bool has_conflict = dynamic_cast<const CLI::ExcludesError*>(&error) != nullptr;
    if (command.get_name() == "run" && (has_extras || has_conflict) && !stray.empty()) {
        failed("unexpected argument; to start your service with the sidecar, put `--` before its command");
        return;
    }
    if (command.get_name() == "run" && has_conflict) {
        failed("use either a config file (--config) or --to, not both");
        return;
    }

    // CLI11 reports an option without its value as "--to: 1 required TEXT missing".
    const std::string text = error.what();
    const std::size_t name_end = text.find(": 1 required ");
    if (dynamic_cast<const CLI::ArgumentMismatch*>(&error) != nullptr && name_end != std::string::npos) {
        failed(text.substr(0, name_end) + " needs a value");
        std::fputs("Run with --help for more information.\n", stderr);
        return;
    }
    app.exit(error);
    if (has_extras && accepted_value(command, "command")) failed(kDashesHint);
}

}  // namespace outrider::cli
