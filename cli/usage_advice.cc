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

// Advice for options that users often guess, where a spelling suggestion would not find the real option.
struct OptionAdvice {
    std::string_view command;  // one or more names
    std::string_view options;  // each followed by a space
    std::string_view advice;
};
constexpr OptionAdvice kOptionAdvice[] = {
    {"run", "--ttl --window --key-ttl --expire ",
     "use --key-window to set how long idempotency keys are kept"},
    {"run", "--header --idempotency-header ", "use --key-header to name the header with the idempotency key"},
    {"run", "-p --port --host --bind ",
     "use --listen for the address that clients connect to, and --to for your service"},
    {"run", "--upstream --backend --target ", "use --to for the address of your service"},
    {"run", "--store --redis --postgres --db ", "use --keys for the directory or URL of the key store"},
    {"run", "--path --route ",
     "--keys protects all paths; to configure individual routes, start from --print-config"},
    {"inject", "--keys --store ", "use --keys-secret to name a Secret that holds the key store's URL"},
    {"inject", "--key-header --key-window --header --ttl ",
     "set idempotency.header or idempotency.window in a file, and pass it with --config-file"},
    {"run", "--retention --expiry --expiration ",
     "use --key-window to set how long idempotency keys are kept"},
    {"run", "--addr --address -l -b ",
     "use --listen for the address that clients connect to, and --to for your service"},
    {"run", "--app --app-port --proxy --proxy-pass --forward --origin --url --endpoint --cluster ",
     "use --to for the address of your service"},
    {"run", "--idempotency --idempotent --dedup --database --dsn --storage --data --dir ",
     "use --keys for the directory or URL of the key store"},
    {"run inject", "--exactly-once ", "use --fence with the paths whose handlers call outrider.mark()"},
    {"run", "--name ", "use --service for the name of your service"},
    {"run", "--trust-proxy --trusted-proxies --trust-forwarded --forwarded --real-ip ",
     "use --behind-proxy if all clients connect through a proxy that sets X-Forwarded-For"},
    {"run", "--admin-port --metrics --metrics-port --ui ",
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

// The same for commands. `command` is the one that needs a subcommand.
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

// Returns the advice of the first row for `command` that has a word for which `matches` is true, or "".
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
    return deeper.empty() ? "" : "use `" + joined(deeper, "` or `") + "`";
}

// Returns advice for an option that asks for something that only a config file can do, or "".
std::string config_file_advice(const CLI::App& command, const std::string& option) {
    const bool is_run = command.get_name() == "run";
    if (!is_run && command.get_name() != "inject") return {};
    const config::Topic* const topic = config::topic_within("route", option);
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
    return message + "; available commands: " + joined(names, ", ") + "\n";
}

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
    // Go programs take their long options with one dash.
    const bool lacks_dash = option.size() > 2 && !option.starts_with("--");
    const std::string similar = config::did_you_mean(lacks_dash ? "-" + option : option, known);
    if (!similar.empty()) return message + similar;

    // From here on, the advice is only a guess, so the message also lists the options.
    const auto is_part = [&](std::string_view listed) { return config::has_words(option, listed); };
    std::string advice = find_advice(kOptionAdvice, command, is_part);
    if (advice.empty()) advice = config_file_advice(command, option);
    if (!advice.empty()) advice = "; " + advice;
    return message + advice + (known.empty() ? "" : "; available options: " + joined(known, ", "));
}

}  // namespace outrider::cli
