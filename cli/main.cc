// Declares the subcommands and their options, and runs the one that the command line names.
// The exit code is 0 after success, 1 after a failure, and 2 for wrong usage.
#include <algorithm>
#include <cstdio>
#include <cstring>
#include <functional>

#include <CLI/CLI.hpp>

#include "base/contains.h"
#include "base/expect.h"
#include "base/units.h"
#include "base/uv/rotation_signal.h"
#include "cli/check/check.h"
#include "cli/common/admin_client.h"
#include "cli/common/commands.h"
#include "cli/common/name_service.h"
#include "cli/ctl/ctl.h"
#include "cli/demo/demo.h"
#include "cli/demo/ledger/ledger_command.h"
#include "cli/exec/exec.h"
#include "cli/inject/inject.h"
#include "cli/keys.h"
#include "cli/secrets.h"
#include "cli/usage_advice.h"
#include "config/text/syntax.h"
#include "control/leadership/exec/exec_protocol.h"

namespace {

using outrider::Duration;
namespace cli = outrider::cli;

// Block SIGUSR1 (log rotation) from .preinit_array, which the loader runs before it initializes the
// libraries. That initialization takes milliseconds, during which the signal would otherwise end the process.
[[gnu::used, gnu::section(".preinit_array")]] void (*const kAtStart)() = outrider::uv::block_rotation_signal;

// As CLI11 expects, each check_ function returns an error message, or an empty string for a valid value.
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

// Takes a signal as Docker does: QUIT, SIGQUIT or 3.
std::string signal_number(const std::string& text) {
    for (const int number : {SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH, SIGKILL}) {
        const std::string name = ::sigabbrev_np(number);
        if (text == name || text == "SIG" + name || text == std::to_string(number))
            return std::to_string(number);
    }
    throw CLI::ValidationError("expected TERM, INT, QUIT, HUP, USR1, USR2, WINCH or KILL");
}

// An unset shell variable must not turn an option off unnoticed.
std::string check_not_empty(const std::string& text) {
    return text.empty() ? "must not be empty" : "";
}

std::string check_name(const std::string& text) {
    return outrider::error_message(outrider::config::parse_name(text));
}

// Makes a check from a predicate. Its message omits the value, which may contain a store's password.
std::function<std::string(const std::string&)> check_with(bool (*is_valid)(std::string_view),
                                                          const char* what) {
    return [=](const std::string& text) { return is_valid(text) ? "" : std::string("expected ") + what; };
}

constexpr const char* kDashesHint = "put `--` before the command so that its options are passed to it";

// Returns the command at the end of `arguments`. CLI11's own copy is not used, because it splits words such
// as [a,b].
std::vector<std::string> trailing_command(const CLI::App& app, std::span<const std::string> arguments) {
    // Options must come before the command. In `pause sh -c true`, Outrider would otherwise treat -c as its
    // own option.
    const auto is_option = [](const CLI::Option* one) { return one->nonpositional(); };
    if (!std::ranges::is_partitioned(app.parse_order(), is_option)) throw CLI::ValidationError(kDashesHint);

    // The command is the last N arguments, not counting the first `--`, where N is the number of positional
    // words that CLI11 has seen.
    const auto dashes = std::ranges::find(arguments, "--");
    auto first = arguments.end();
    for (auto words = std::ranges::count_if(app.parse_order(), std::not_fn(is_option)); words > 0;) {
        --first;
        if (first != dashes) --words;
    }
    return {first, arguments.end()};
}

// Advice for options that users often guess but that do not exist. These guesses are spelled so differently
// from the real options that a "did you mean" suggestion would not help.
constexpr cli::OptionAdvice kOptionAdvice[] = {
    {"run", "--ttl --window --expire ", "use --key-ttl to set how long idempotency keys are kept"},
    {"run", "--header --idempotency-header ", "use --key-header to name the header with the idempotency key"},
    {"run", "-p --port --host --bind ",
     "use --listen for the address that clients connect to, and --to for your service"},
    {"run", "--upstream --backend --target ", "use --to for the address of your service"},
    {"run", "--store --redis --postgres --db ", "use --keys for the directory or URL of the key store"},
    {"run", "--path --route ",
     "--keys protects all paths; to configure individual routes, start from --print-config"},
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

// Holds the options' values, to which CLI11 keeps references. The chosen command runs during the parse.
class CommandLine {
  public:
    int run(int argc, char** argv);

  private:
    void add_commands();
    void add_run();
    void add_control();
    void add_file_commands();
    void add_inject();
    void add_admin_commands();
    void add_wait_and_pause();
    void add_exec();
    void add_top();
    void add_demo();
    void add_help_and_version();
    std::string first_stray_argument() const;
    void report_usage_error(const CLI::ParseError& error);

    CLI::App app_{"Outrider is a sidecar proxy for request handling and resilience.", "outrider"};
    std::vector<std::string> arguments_;
    int code_ = 0;
    std::string config_path_;
    outrider::config::Shorthand shorthand_;
    bool print_config_ = false;
    std::vector<std::string> manifests_;
    cli::InjectOptions inject_options_;
    cli::AdminTarget target_;
    std::string timeout_ = "2s";
    std::string wait_ = "0s";
    bool inbound_ = false;
    std::string reload_timeout_ = "30s";
    std::string reload_allow_;
    std::string wait_timeout_ = "60s";
    std::vector<std::string> command_;
    std::vector<std::string> clusters_;
    cli::ExecOptions exec_options_;
    std::string start_timeout_ = outrider::to_string(outrider::leadership::kDefaultStartTimeout);
    std::string stop_timeout_ = outrider::to_string(outrider::leadership::kDefaultStopTimeout);
    std::string copy_path_;
    bool once_ = false;
    cli::DemoOptions demo_options_;
};

CLI::Option* add_exactly_once(CLI::App& command, outrider::config::ExactlyOnceOption& exactly_once) {
    const auto read = [&exactly_once](const CLI::results_t& words) {
        const auto parsed = outrider::config::parse_exactly_once_option(words);
        if (!parsed) throw CLI::ValidationError("--exactly-once", parsed.error().message);
        exactly_once = *parsed;
        return true;
    };
    // Declare the value as optional. If it were required and missing, CLI11 would consume the next option as
    // the value. This way, `read` gets an empty value instead.
    return command
        .add_option("--exactly-once", CLI::callback_t(read),
                    "Commit a POST or PATCH exactly once on these paths, such as /orders/{id}/pay, or on all "
                    "paths with `true`; their handlers must call outrider.mark(). A PUT or DELETE with an "
                    "idempotency key runs at most once")
        ->expected(0, -1)
        ->allow_extra_args()
        ->option_text("PATH ...");
}

void CommandLine::add_run() {
    auto* run = app_.add_subcommand(
        "run", "Run the sidecar: run --to 3000, or run -c FILE; add -- CMD ARG… to also start your service");
    auto* file = run->add_option("-c,--config,file", config_path_, "Configuration file (TOML)");
    auto* to = run->add_option("--to", shorthand_.to,
                               "Proxy this service without a config file: PORT, HOST:PORT, URL or unix:/path")
                   ->excludes(file);
    run->add_option(
           "--listen", shorthand_.listen,
           "Address to listen on (default 127.0.0.1:8080; with a command, $PORT or 8080 on all addresses)")
        ->needs(to);
    auto* keys =
        run->add_option("--keys", shorthand_.keys,
                        "Store idempotency keys in this directory, or at this postgres://, redis:// or "
                        "rediss:// URL")
            ->needs(to)
            ->check(check_not_empty);
    run->add_option("--previous-keys", shorthand_.previous_keys,
                    "The former value of --keys, while you move to another key store")
        ->needs(keys)
        ->check(check_not_empty);
    run->add_option("--key-header", shorthand_.key_header,
                    "Header that carries the idempotency key (default Idempotency-Key)")
        ->needs(keys)
        ->check(check_not_empty);
    run->add_option("--key-ttl", shorthand_.key_ttl,
                    "How long idempotency keys are kept, such as 7d (default 24h)")
        ->needs(keys)
        ->check(check_not_empty);
    run->add_flag("--accept-loss", shorthand_.accept_loss,
                  "Use a Redis or PostgreSQL server whose settings can lose keys; a retry may then be "
                  "executed again")
        ->needs(keys);
    auto* exactly_once = add_exactly_once(*run, shorthand_.exactly_once);
    run->add_option("--service", shorthand_.service,
                    "The service's name, the same for all replicas; required if --keys is a URL")
        ->needs(to)
        ->check(check_not_empty);
    run->add_option("--hold", shorthand_.hold,
                    "How long requests wait while your service is down (default 5s); 0 closes the port while "
                    "it is down")
        ->needs(to)
        ->check(check_not_empty);
    run->add_option("--admin", shorthand_.admin,
                    "Admin API address (default 127.0.0.1:9901, or any free port)")
        ->needs(to);
    run->add_flag("--behind-proxy", shorthand_.behind_proxy,
                  "Pass X-Forwarded-* headers through; use only if all clients connect through your "
                  "platform's proxy")
        ->needs(to);
    run->add_flag("--print-config", print_config_, "Print these options as a configuration file, and exit")
        ->needs(to);
    auto* allow = run->add_option("--allow", reload_allow_,
                                  "With `keys`, start without a key store that node.state remembers; its "
                                  "retries are executed again")
                      ->check(CLI::IsMember({"keys"}))
                      ->excludes(to);
    run->callback([=, this] {
        if (file->empty() && to->empty()) throw CLI::RequiredError("--to or --config");
        if (!file->empty() && !exactly_once->empty()) {
            throw CLI::ValidationError(
                "--exactly-once requires --to; in a file, give the path a route with "
                "idempotency = { store = \"NAME\", on_unknown = \"exactly-once\" }");
        }
        if (const auto dashes = std::ranges::find(arguments_, "--"); dashes != arguments_.end()) {
            shorthand_.command.assign(dashes + 1, arguments_.end());
            if (shorthand_.command.empty()) throw CLI::RequiredError("a command after `--`");
        }
        code_ = to->empty() ? cli::run_sidecar(config_path_, shorthand_.command, !allow->empty())
                            : cli::run_shorthand(shorthand_, print_config_);
    });
}

void CommandLine::add_control() {
    auto* control = app_.add_subcommand("control", "Run a control-plane node");
    control->add_option("-c,--config,file", config_path_, "Configuration file of the node (TOML)")
        ->required();
    control->callback([this] { code_ = cli::run_control(config_path_); });
}

void CommandLine::add_file_commands() {
    auto* validate = app_.add_subcommand("validate", "Validate a configuration file; print OK or all errors");
    validate->add_option("-c,--config,file", config_path_, "Configuration file (TOML)")->required();
    validate->callback([this] { code_ = cli::validate(config_path_); });

    auto* schema = app_.add_subcommand("schema", "Print a schema, for editors, scripts or PostgreSQL");
    schema->require_subcommand(1);
    schema->add_subcommand("config", "Print the JSON Schema of a sidecar's configuration file")
        ->callback([this] { code_ = cli::print_config_schema(); });
    schema->add_subcommand("admin", "Print the OpenAPI 3.1 description of the admin API")->callback([this] {
        code_ = cli::print_admin_schema();
    });
    schema->add_subcommand("postgres", "Print the SQL that sets up a PostgreSQL key store")->callback([this] {
        code_ = cli::print_postgres_schema();
    });
}

void CommandLine::add_inject() {
    auto* inject =
        app_.add_subcommand("inject", "Add the sidecar to Kubernetes workloads, and print the manifests");
    inject
        ->add_option("-f,--file", manifests_,
                     "Manifests (YAML, JSON): a file, a directory, or - for standard input; may be repeated")
        ->required();
    inject->add_flag("--new", inject_options_.is_new,
                     "No pods are running yet, so inject may name the application container's port");
    inject->add_option("--image", inject_options_.image, "The sidecar image, as your cluster pulls it")
        ->check(check_with(cli::is_image, "an image name"));
    auto* keys_secret = inject
                            ->add_option("--keys-secret", inject_options_.keys_secret,
                                         "Share idempotency keys in the key store whose URL is in this "
                                         "Secret: NAME (reads `url`) or NAME/KEY")
                            ->check(check_with(cli::is_secret_reference, "a Secret's NAME or NAME/KEY"));
    inject
        ->add_flag("--no-keys", inject_options_.no_keys,
                   "Disable idempotency keys; retries are executed again")
        ->excludes(keys_secret);
    inject->add_flag(
        "--accept-loss", inject_options_.accept_loss,
        "Use a key store that can lose keys, or that the replicas do not share; a retry may then "
        "be executed again");
    add_exactly_once(*inject, inject_options_.exactly_once)->excludes("--no-keys");
    inject
        ->add_option("--service", inject_options_.service,
                     "The Service to which the idempotency keys belong, if the input has none or several")
        ->check(check_with(cli::is_object_name, "the name of a Service"));
    inject->add_flag("--leader", inject_options_.leader,
                     "Send all requests to one replica, elected through a Kubernetes Lease");
    inject->add_flag("--exec", inject_options_.exec, "Like --leader, but only the leader runs the program");
    inject
        ->add_option("--lease", inject_options_.lease,
                     "How long until a crashed leader is replaced (default 15s, at most 5m)")
        ->check(check_duration);
    inject
        ->add_option(
            "--leader-tls", inject_options_.leader_tls,
            "How replicas forward to the leader: secret (the default), or off in a mesh such as Istio")
        ->check(CLI::IsMember({"secret", "off"}));
    inject
        ->add_option("--control", inject_options_.control,
                     "Join the control plane in this namespace, for rollouts and gossip")
        ->check(check_with(cli::is_namespace_name, "the name of a namespace"));
    auto* config_map =
        inject->add_option("--config-map", inject_options_.config, "Use sidecar.toml from this ConfigMap")
            ->check(check_with(cli::is_object_name, "the name of a ConfigMap"));
    inject->add_option("--config-file", config_path_, "Merge this TOML file into the sidecar's configuration")
        ->excludes(config_map)
        ->check(check_not_empty);
    inject->callback([this] { code_ = cli::inject_manifests(manifests_, config_path_, inject_options_); });
}

void CommandLine::add_admin_commands() {
    auto* ready =
        app_.add_subcommand("ready", "Exit 0 if the sidecar and your service are ready (for probes)");
    cli::add_admin_options(*ready, target_);
    ready->add_option("--timeout", timeout_, "Wait at most this long for the response")
        ->check(check_duration);
    ready->callback([this] { code_ = cli::probe(target_, "/ready", *outrider::parse_duration(timeout_)); });

    auto* live =
        app_.add_subcommand("live", "Exit 0 if the sidecar is running and its ports are open (for probes)");
    cli::add_admin_options(*live, target_);
    live->add_option("--timeout", timeout_, "Wait at most this long for the response")->check(check_duration);
    live->callback([this] { code_ = cli::probe(target_, "/live", *outrider::parse_duration(timeout_)); });

    auto* drain = app_.add_subcommand("drain", "Ask the sidecar to drain (for preStop hooks)");
    cli::add_admin_options(*drain, target_);
    drain->add_option("--timeout", timeout_, "Wait at most this long for the response")
        ->check(check_duration);
    auto* inbound_flag =
        drain->add_flag("--inbound", inbound_, "Keep serving your service's outbound calls until SIGTERM");
    drain->add_option("--wait", wait_, "Wait for the sidecar to exit, for at most this long, such as 40s")
        ->check(check_duration)
        ->excludes(inbound_flag);
    drain->callback([this] {
        code_ = cli::drain(target_, inbound_, *outrider::parse_duration(timeout_),
                           *outrider::parse_duration(wait_));
    });

    auto* reload =
        app_.add_subcommand("reload", "Ask the sidecar to reload its config file, and print any errors");
    cli::add_admin_options(*reload, target_);
    reload->add_option("--timeout", reload_timeout_, "Wait at most this long for the response")
        ->check(check_duration);
    reload
        ->add_option("--allow", reload_allow_,
                     "With `keys`, accept a config that loses unexpired idempotency keys")
        ->check(CLI::IsMember({"keys"}));
    reload->callback([this] {
        code_ = cli::reload(target_, *outrider::parse_duration(reload_timeout_), !reload_allow_.empty());
    });
}

void CommandLine::add_wait_and_pause() {
    auto* wait_for =
        app_.add_subcommand("wait", "Wait until the sidecar is ready, then run a command: wait -- CMD ARG…");
    cli::add_admin_options(*wait_for, target_);
    wait_for->add_option("--timeout", wait_timeout_, "Give up after this long")->check(check_duration);
    wait_for->add_option("command", command_, "The command to run");
    wait_for->callback([=, this] {
        command_ = trailing_command(*wait_for, arguments_);
        code_ = cli::wait_and_exec(target_, *outrider::parse_duration(wait_timeout_), command_);
    });

    auto* pause = app_.add_subcommand(
        "pause", "Hold requests while a command restarts your service: pause -- CMD ARG…");
    cli::add_admin_options(*pause, target_);
    pause
        ->add_option("--cluster", clusters_,
                     "Pause this cluster; repeatable (default: those on this machine)")
        ->allow_extra_args(false)
        ->check(check_name);
    pause->add_option("--timeout", wait_timeout_, "Resume after at most this long (default 60s)")
        ->check(check_duration);
    pause
        ->add_option("command", command_,
                     "The command to run; it must not return until your service's old process has exited")
        ->required();
    pause->callback([=, this] {
        command_ = trailing_command(*pause, arguments_);
        code_ = cli::pause_and_run(target_, clusters_, *outrider::parse_duration(wait_timeout_), command_);
    });
}

void CommandLine::add_exec() {
    auto* exec = app_.add_subcommand(
        "exec", "Run a program only while the sidecar is the leader: exec --group NAME -- CMD ARG…");
    auto* group = exec->add_option("--group", exec_options_.group,
                                   "The NAME of a [leadership.NAME] table with standby = \"cold\"")
                      ->check(check_name);
    cli::add_admin_options(*exec, exec_options_.admin);
    exec->add_option("--start-timeout", start_timeout_,
                     "How long the program has to become healthy (default 60s)")
        ->check(check_exec_timeout);
    exec->add_option("--stop-timeout", stop_timeout_,
                     "How long to wait after the stop signal before SIGKILL (default 10s)")
        ->check(check_exec_timeout);
    exec->add_option("--stop-signal", exec_options_.stop_signal,
                     "The signal that stops the program, such as QUIT for nginx (default TERM)")
        ->transform(signal_number)
        ->type_name("TEXT");
    const auto take_probes = [this](const std::string& json) {
        const auto probes = cli::parse_probes(json);
        if (!probes) throw CLI::ValidationError("--probes", probes.error().message);
        exec_options_.probes = *probes;
    };
    exec->add_option_function<std::string>(
        "--probes", take_probes,
        "A container's startupProbe, readinessProbe and livenessProbe, as JSON. With this option, a failed "
        "health check does not restart the program");
    auto* program =
        exec->add_option("command", command_, "The program to run; it must stay in the foreground");
    auto* copy_to = exec->add_option("--copy-to", copy_path_,
                                     "Copy this binary to a path for use in another container, and exit")
                        ->excludes(group, program);
    exec->callback([=, this] {
        if (!copy_to->empty()) {
            code_ = cli::copy_own_binary(copy_path_);
            return;
        }
        for (const CLI::Option* needed : {group, program}) {
            if (needed->empty()) throw CLI::RequiredError(needed->get_name());
        }
        exec_options_.command = trailing_command(*exec, arguments_);
        exec_options_.start_timeout = *outrider::parse_duration(start_timeout_);
        exec_options_.stop_timeout = *outrider::parse_duration(stop_timeout_);
        code_ = cli::exec_while_leading(exec_options_);
    });
}

void CommandLine::add_top() {
    auto* top = app_.add_subcommand(
        "top", "Show live alerts, traffic, routes, clusters and leaders; press q to quit");
    cli::add_admin_options(*top, target_);
    top->add_flag("--once", once_, "Print once, without colors");
    auto* json = top->add_flag("--json")->description("Print once, as JSON");
    top->callback(
        [=, this] { code_ = json->empty() ? cli::top(target_, once_) : cli::print_overview(target_); });
}

void CommandLine::add_demo() {
    auto* demo = app_.add_subcommand(
        "demo", "Take a tour of the features, then leave a small fleet running to experiment with");
    auto* scenario = demo->add_option("scenario", demo_options_.scenario,
                                      "Run only this scenario; the fleet keeps running only after `fleet`")
                         ->check(CLI::IsMember(cli::demo_scenario_names()));
    auto* exit_flag = demo->add_flag("--exit", demo_options_.exit_after_scenarios,
                                     "Exit after the scenarios, with code 1 if one of them failed");
    demo->add_flag("--skip-scenarios", demo_options_.skip_scenarios,
                   "Skip the scenarios, and only start the fleet")
        ->excludes(scenario, exit_flag);
    demo->add_option("--port", demo_options_.port,
                     "The port of the fleet's first sidecar (default 8080, or any free port)");
    demo->add_option("--admin-port", demo_options_.admin_port,
                     "The port of that sidecar's admin UI (default 9901, or any free port)");
    demo->add_option("--fleet-port", demo_options_.fleet_port,
                     "The port of the fleet's admin UI (default 9902, or any free port)");
    demo->callback([this] { code_ = cli::demo(demo_options_); });
}

void CommandLine::add_help_and_version() {
    auto* help =
        app_.add_subcommand("help", "Print this help, or a command's options, such as: help keys resolve");
    help->prefix_command()->callback([=, this] {
        const std::vector<std::string> words = help->remaining();
        const CLI::App* command = &app_;
        std::string name = app_.get_name();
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
    app_.add_subcommand("version", "Print the version")->callback([] { std::puts(OUTRIDER_VERSION); });
}

// The help lists the groups, and the commands of each, in the order in which the commands are added.
void CommandLine::add_commands() {
    add_demo();
    add_run();
    add_top();
    cli::add_keys(app_, code_);
    add_file_commands();
    add_inject();
    cli::add_check(app_, code_);
    cli::add_secrets(app_, code_);
    add_admin_commands();
    add_wait_and_pause();
    add_exec();
    add_control();
    cli::add_ctl(app_, code_);
    outrider::demo::add_ledger(app_, code_);
    add_help_and_version();

    const auto group = [this](const char* title, std::initializer_list<const char*> names) {
        for (const char* name : names)
            app_.get_subcommand(name)->group(title);
    };
    group("Commands for getting started", {"demo", "run", "ledger", "help", "version"});
    group("Commands for a running sidecar", {"top", "keys", "ready", "live", "drain", "reload"});
    group("Commands for config files and schemas", {"validate", "schema"});
    group("Commands for Kubernetes", {"inject", "check", "secrets"});
    group("Commands that start your program", {"wait", "pause", "exec"});
    group("Commands for the control plane", {"control", "ctl"});
}

// Returns the first argument before `--` that is neither a known option nor the value of a known option.
// Returns "" if there is none. CLI11's own error often blames a later argument, because CLI11 mistakes the
// value of an unknown option for a file or a command.
std::string CommandLine::first_stray_argument() const {
    const CLI::App& command = cli::chosen_command(app_);
    std::vector<std::string> stray = app_.remaining(/*recurse=*/true);
    if (!command_.empty()) stray.push_back(command_.front());
    if (!shorthand_.to.empty() && !config_path_.ends_with(".toml")) stray.push_back(config_path_);

    for (std::size_t i = 1; i < arguments_.size() && arguments_[i] != "--"; ++i) {
        const std::string& previous = arguments_[i - 1];
        const CLI::Option* option =
            previous.starts_with('-') ? command.get_option_no_throw(previous) : nullptr;
        const bool is_value = option != nullptr && option->get_items_expected_min() > 0;
        if (!is_value && outrider::contains(stray, arguments_[i])) return arguments_[i];
    }
    return {};
}

void CommandLine::report_usage_error(const CLI::ParseError& error) {
    const bool is_missing = dynamic_cast<const CLI::RequiredError*>(&error) != nullptr;
    if (const std::string unknown = is_missing ? cli::unknown_command(app_) : ""; !unknown.empty()) {
        std::fputs(unknown.c_str(), stderr);
        return;
    }

    const CLI::App& command = cli::chosen_command(app_);
    const std::string stray = first_stray_argument();
    // `help` accepts any words, and reports unknown ones itself.
    if (stray.starts_with('-') && !command.get_prefix_command()) {
        cli::failed(cli::unknown_option_message(command, stray, kOptionAdvice));
        std::fputs("Run with --help for more information.\n", stderr);
        return;
    }

    const bool has_extras = dynamic_cast<const CLI::ExtrasError*>(&error) != nullptr;
    const bool has_conflict = dynamic_cast<const CLI::ExcludesError*>(&error) != nullptr;
    if (command.get_name() == "run" && (has_extras || has_conflict) && !stray.empty()) {
        cli::failed(
            "unexpected argument; to start your service with the sidecar, put `--` before its command");
        return;
    }
    if (command.get_name() == "run" && has_conflict) {
        cli::failed("use either a config file (--config) or --to, not both");
        return;
    }

    // CLI11 reports an option without its value as "--to: 1 required TEXT missing".
    const std::string text = error.what();
    const std::size_t name_end = text.find(": 1 required ");
    if (dynamic_cast<const CLI::ArgumentMismatch*>(&error) != nullptr && name_end != std::string::npos) {
        cli::failed(text.substr(0, name_end) + " needs a value");
        std::fputs("Run with --help for more information.\n", stderr);
        return;
    }
    app_.exit(error);
    if (has_extras && !command_.empty()) cli::failed(kDashesHint);
}

int CommandLine::run(int argc, char** argv) {
    arguments_.assign(argv, argv + argc);

    // Disable CLI11's own configuration files, which Outrider does not use. In such a file, `ctl --key` and
    // the argument `key` would have the same name, and CLI11 2.7 rejects that conflict even if no file is
    // read.
    app_.option_defaults()->configurable(false);
    app_.set_version_flag("--version", OUTRIDER_VERSION);
    app_.require_subcommand(1);
    add_commands();

    // CLI11 must not see the command that follows `run ... --`, because it would mistake the first word for
    // the config file.
    const bool is_run = argc > 1 && arguments_[1] == "run";
    const auto parsed_end = is_run ? std::ranges::find(arguments_, "--") : arguments_.end();
    std::vector<const char*> words;
    for (auto word = arguments_.begin(); word != parsed_end; ++word)
        words.push_back(word->c_str());
    try {
        app_.parse(static_cast<int>(words.size()), words.data());
    } catch (const CLI::ParseError& error) {
        if (error.get_exit_code() == 0) return app_.exit(error);
        report_usage_error(error);
        return 2;
    }
    return code_;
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
    return CommandLine().run(argc, argv);
}
