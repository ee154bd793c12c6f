// `outrider ctl rollout`: apply, undo and abort drive a rollout::Command; status and history only read.
#include <algorithm>
#include <cctype>
#include <cerrno>
#include <charconv>
#include <csignal>
#include <cstdio>
#include <cstring>

#include <fcntl.h>
#include <fmt/format.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/ed25519.h"
#include "base/printable.h"
#include "base/uv/acceptor.h"
#include "cli/ctl/rollout_diff.h"
#include "cli/ctl/run.h"
#include "config/text/source.h"
#include "config/text/syntax.h"
#include "config/version_text.h"
#include "control/client/lease.h"
#include "control/client/transact.h"
#include "control/rollout/coordinator.h"
#include "control/rollout/own_files.h"
#include "control/rollout/signatures.h"
#include "control/rollout/undo.h"
#include "proxy/admin/admin_reply.h"

namespace outrider::cli {
namespace {

using namespace std::chrono_literals;
using rollout::Command;

constexpr Duration kRolloutCallTimeout = 4s;
constexpr Duration kReleaseTimeout = 1s;

struct RolloutCommand {
    CtlOptionsPtr options;
    rollout::Plan plan;
    std::optional<rollout::Undo::Wish> wish;  // undo and abort
    std::string path;
    std::string signed_by;
    std::optional<std::uint64_t> number;  // history N, undo --to N
};

std::string json_line(const proxy::Json& value) {
    return printable_json(value.dump(-1, ' ', false, proxy::Json::error_handler_t::replace)) + "\n";
}

// docs/reference/ctl.md lists these codes.
int exit_code_for(Command::Outcome outcome) {
    if (outcome == Command::Outcome::kDone) return 0;
    return outcome == Command::Outcome::kPartial ? 3 : 1;
}

class RolloutRun final : private Timer {
  public:
    RolloutRun(CtlRun& run, RolloutCommand given)
        : run_(run),
          given_(std::move(given)),
          lease_(
              run.client(), {rollout::kLease / 1s}, [this] { begin(); },
              [this](const std::string& reason) { interrupt("this command lost its lease: " + reason); }),
          signals_(run.loop(), {SIGINT, SIGTERM, SIGHUP}, [this](int) { on_signal(); }) {
        run_.loop().schedule(*this, run_.options().timeout_value());
    }

  private:
    void begin() {
        given_.plan.at = proxy::rfc3339(run_.loop().wall());
        const std::uint64_t seed = uv::random_seed();
        const Instant now = run_.loop().now();
        if (given_.wish) {
            command_ = std::make_unique<rollout::Undo>(given_.plan, *given_.wish, lease_.id(), seed, now);
        } else {
            command_ = std::make_unique<rollout::Coordinator>(given_.plan, lease_.id(), seed, now);
        }
        step();
    }
    void on_signal() {
        if (std::exchange(signalled_, true)) return run_.fail("interrupted twice; a trial ends within 10 s");
        interrupt("the command was interrupted");
    }
    void interrupt(const std::string& reason) {
        if (!command_) return run_.fail(reason);
        command_->abort(run_.loop().now(), reason);
        step();
    }
    void on_timeout(Instant) override {
        if (command_) return step();
        run_.fail("the quorum granted no lease in time; nothing has changed");
    }

    void step() {
        for (const Command::Line& line : command_->take_lines())
            print(line);
        const std::optional<Command::Outcome> outcome = command_->outcome();
        if (outcome) return end(exit_code_for(*outcome));
        if (const auto txn = command_->poll(run_.loop().now())) {
            client::transact(run_.client(), *txn, kRolloutCallTimeout,
                             [this](const Result<rollout::TxnResult>& reply) {
                                 const Instant now = run_.loop().now();
                                 if (reply) {
                                     command_->on_response(now, *reply);
                                 } else {
                                     command_->on_failure(now, reply.error().message);
                                 }
                                 step();
                             });
        }
        if (const Instant at = command_->wake_at(); at != Instant::max())
            run_.loop().timers().schedule(*this, at);
    }
    void end(int code) {
        if (std::exchange(ended_, true)) return;
        lease_.release([this, code](bool) { run_.finish(code); });
        run_.loop().after(kReleaseTimeout, [this, code] { run_.finish(code); });
    }
    // Output errors are ignored: a closed terminal must not end the run before the trial is rolled back.
    void print(const Command::Line& line) const {
        std::string text = fmt::format("{:<7} {}", line.step, printable(line.text));
        const rollout::VersionId& id = command_->version();
        proxy::Json json{{"step", line.step}, {"text", line.text}, {"version", id.dry_run() ? 0 : id.number}};
        if (line.took) {
            json["seconds"] = seconds_of(*line.took);
            text = fmt::format("{:<84} {:4.{}f} s", text, seconds_of(*line.took), *line.took < 10s ? 1 : 0);
        }
        std::fputs((run_.json() ? json_line(json) : text + "\n").c_str(), stdout);
        std::fflush(stdout);
    }

    CtlRun& run_;
    RolloutCommand given_;
    std::unique_ptr<Command> command_;
    client::Lease lease_;
    uv::Signals signals_;
    bool signalled_ = false;
    bool ended_ = false;
};

// Reads the keys, and fails the run if the quorum does not respond.
void read_view(CtlRun& run, const rollout::Keys& keys, std::vector<store::Op> reads,
               std::function<void(const rollout::View&)> done) {
    client::transact(run.client(), {{}, std::move(reads), {}}, {},
                     [&run, keys, done = std::move(done)](const Result<rollout::TxnResult>& reply) {
                         if (reply) {
                             done(keys.view_of(*reply));
                         } else {
                             run.fail(reply.error().message);
                         }
                     });
}

// The quorum has just responded, so if this read fails repeatedly, the keys themselves are the cause.
void probe_sidecars(CtlRun& run, const rollout::Keys& keys, int attempts,
                    std::function<void(bool readable)> done) {
    client::transact(run.client(), {{}, {rollout::get(keys.registry()), rollout::get(keys.reports())}, {}},
                     kRolloutCallTimeout,
                     [&run, keys, attempts, done = std::move(done)](const Result<rollout::TxnResult>& reply) {
                         if (reply || attempts == 1) return done(static_cast<bool>(reply));
                         probe_sidecars(run, keys, attempts - 1, done);
                     });
}

int lead_rollout(RolloutCommand& command) {
    CtlRun run(*command.options);
    std::optional<RolloutRun> leading;
    const rollout::Keys& keys = command.plan.keys;
    const auto lead = [&](bool readable) {
        command.plan.reads_sidecars = readable;
        leading.emplace(run, command);
    };
    // A lease retries for ever and reports no reason, so a read first checks that the quorum is reachable.
    return run.run([&] {
        read_view(run, keys, {rollout::get(keys.current())}, [&](const rollout::View&) {
            if (command.wish) {
                probe_sidecars(run, keys, 2, lead);
            } else {
                lead(true);
            }
        });
    });
}

int diff_file(RolloutCommand& command, std::size_t changes_max) {
    config::VersionText version;
    if (const int code = read_version(command.path, command.plan.keys.service, version); code != 0)
        return code;
    command.plan.text = version.text;
    CtlRun run(*command.options);
    return run.run([&] { print_diff(run, command.plan, version, changes_max, [&] { run.finish(); }); });
}

int apply_file(RolloutCommand& command) {
    constexpr std::size_t kChangesShown = 40;
    if (const int code = diff_file(command, kChangesShown); code != 0) return code;
    command.plan.file = command.path.substr(command.path.rfind('/') + 1);
    return lead_rollout(command);
}

// Returns the options that lead a printed command to the same quorum and service. None of them is a secret.
std::string options_to_repeat(const CLI::App& undo) {
    std::string out;
    for (const CLI::App* app = &undo; app != nullptr; app = app->get_parent()) {
        for (const CLI::Option* option : app->get_options()) {
            const std::string name = option->get_name();
            if (option->count() == 0 || option->get_expected_min() == 0 || name == "--to" ||
                name == "--allow")
                continue;
            for (const std::string& value : option->results())
                out += " " + name + " " + shell_word(value);
        }
    }
    return out;
}

std::vector<rollout::Undo::Loss> compare_texts(const std::string& before, const std::string& after) {
    std::vector<rollout::Undo::Loss> out;
    for (config::LostGuardrail& lost : config::lost_guardrails(before, after))
        out.push_back({std::move(lost.guardrail), std::move(lost.text)});
    return out;
}

// ---- status and history ----

std::string why_it_serves(const rollout::Keys& keys, const rollout::View& view,
                          const rollout::View::Sidecar& sidecar) {
    const rollout::Report& report = sidecar.report.value;
    const std::uint64_t current = view.current->id.number;
    if (sidecar.registration.lease.value == 0) return "is a key without a lease, which rollouts ignore";
    if (!sidecar.report) return "has written no report";
    if (report.draining) return "drains";
    if (!report.why.empty() && !report.checked.dry_run())
        return fmt::format("refuses version {}: {}", report.checked.number, report.why.front());
    if (report.no_version) return "serves no version yet";
    if (view.next && report.serves == view.next->id.number) return "canary";
    if (current != 0 && !report.public_keys.empty() &&
        !is_signed(report.public_keys, keys, view.current.value))
        return std::string(rollout::kNotSigned);
    if (rollout::is_older(current, report.serves))
        return fmt::format(
            "keeps version {}, since the current version {} is older; the next apply brings all to one "
            "version",
            report.serves, current);
    return report.serves == current ? "current" : fmt::format("has not switched to version {} yet", current);
}

void print_status(CtlRun& run, const rollout::Keys& keys, const rollout::View& view) {
    const std::string& service = keys.service;
    const rollout::VersionId& current = view.current->id;
    const bool own_files = current.number == 0 || current.sha256 == rollout::sha256_of("");
    std::string head = fmt::format("{}: version {} is current{}\n", service, current.number,
                                   own_files ? " (each sidecar's own file)" : "");
    if (view.current_damaged()) head = fmt::format("{}: {}\n", service, rollout::kCurrentDamaged);
    proxy::Json json{{"service", service}, {"current", current.number}, {"sidecars", proxy::Json::array()}};
    if (view.next && view.next->id.number == 0) {
        head += fmt::format("{}\n", rollout::kNextDamaged);
    } else if (view.next && !view.next->id.dry_run()) {
        const rollout::Next& next = view.next.value;
        json["next"] = {{"version", next.id.number}, {"by", next.by}, {"canaries", next.canaries}};
        const std::string stage = next.canaries.empty() ? "the sidecars check it"
                                                        : "on trial at " + rollout::some_names(next.canaries);
        head += printable(fmt::format("{} rolls out version {}: {}", next.by, next.id.number, stage)) + "\n";
    }
    Table table({"SIDECAR", "ADDRESS", "READY", "OUTRIDER", "SERVES", "WHY"});
    for (const auto& [name, sidecar] : view.sidecars) {
        if (!sidecar.registration) continue;
        const rollout::Registration& registration = sidecar.registration.value;
        const std::string why = why_it_serves(keys, view, sidecar);
        table.add({printable_text(name, rollout::kNameBytesMax),
                   registration.address.empty() ? "-" : printable(registration.address),
                   registration.ready ? "yes" : "no", printable(sidecar.report->outrider),
                   sidecar.report->no_version ? "none" : std::to_string(sidecar.report->serves),
                   printable(why)});
        json["sidecars"].push_back({{"name", name.substr(0, rollout::kNameBytesMax)},
                                    {"address", registration.address},
                                    {"ready", registration.ready},
                                    {"outrider", sidecar.report->outrider},
                                    {"serves", sidecar.report->serves},
                                    {"no_version", sidecar.report->no_version},
                                    {"why", why},
                                    {"own_file_weaker", sidecar.report->own_file.weaker},
                                    {"own_file_stricter", sidecar.report->own_file.stricter}});
    }
    std::string warnings;
    const rollout::Lines behind = view.left_behind();
    json["left_behind"] = behind;
    if (!behind.empty())
        warnings = "warning " + printable(rollout::left_behind_line(behind, current.number)) + "\n";
    for (const std::string& line : rollout::own_file_warnings(view))
        warnings += "warning " + printable(line) + "\n";
    run.print(run.json() ? json_line(json)
                         : head + (table.empty() ? "no sidecar is registered\n" : table.text()) + warnings);
}

// A later commit does not rewrite older records, and a killed `ctl` writes nothing.
std::string result_now(const rollout::View& view, std::uint64_t number, const std::string& stored) {
    if (stored == rollout::kInUse && number != view.current->id.number) return "replaced";
    if (stored != rollout::kProposed) return stored;
    return number == view.next->id.number ? "under way" : "undone: its command ended without a result";
}

void print_text(CtlRun& run, const std::string& text) {
    const std::string safe = printable_lines(text);
    if (safe != text)
        std::fputs("outrider ctl: control characters are shown as \\xNN; --json has the exact text\n",
                   stderr);
    run.print(safe);
}

void print_history(CtlRun& run, const rollout::View& view, std::optional<std::uint64_t> shown) {
    if (shown && view.versions.empty()) return run.fail(fmt::format("the quorum has no version {}", *shown));
    Table table({"VERSION", "AT", "BY", "RESULT"});
    for (const auto& [number, record] : view.versions) {
        if (record.lease.value != 0) continue;  // a dry run
        const std::string result = result_now(view, number, record->result);
        table.add({std::to_string(number), printable(record->at), printable(record->by), printable(result)});
        proxy::Json json{{"version", number}, {"at", record->at}, {"by", record->by}, {"result", result}};
        if (shown) json["text"] = record->text;
        if (run.json()) run.print(json_line(json));
        if (!run.json() && shown) print_text(run, record->text);
    }
    if (!run.json() && !shown) run.print(table.text());
}

int show_rollouts(const RolloutCommand& command, bool history) {
    using rollout::get;
    const rollout::Keys& keys = command.plan.keys;
    std::vector<store::Op> reads{get(keys.rollouts()), get(keys.registry()), get(keys.reports())};
    if (history)
        reads = {get(keys.rollouts()), get(command.number ? keys.version(*command.number) : keys.versions())};
    CtlRun run(*command.options);
    return run.run([&] {
        read_view(run, keys, reads, [&](const rollout::View& view) {
            if (history) {
                print_history(run, view, command.number);
            } else {
                print_status(run, keys, view);
            }
            run.finish();
        });
    });
}

// ---- command line ----

int write_key_pair(const std::string& path) {
    const std::string key = ed25519::new_private_key(), line = key + "\n";
    const int file = ::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (file < 0 || ::write(file, line.data(), line.size()) != std::ssize(line) || ::fsync(file) != 0 ||
        ::close(file) != 0) {
        fmt::print(stderr, "outrider ctl: cannot create {}: {}\n", path, std::strerror(errno));
        return 1;
    }
    std::puts(ed25519::public_key_of(key).c_str());
    return 0;
}

// The message does not quote `path`, which may be the key itself by mistake.
std::string read_private_key(const std::string& path) {
    const Result<std::string> text = config::read_file(path);
    std::string key = text ? text->substr(0, text->find_first_of("\r\n")) : "";
    if (ed25519::is_private_key(key)) return key;
    throw CLI::ValidationError("--signing-key", "name a readable file that `rollout keygen` has written");
}

void take_canaries(const std::string& text, rollout::Plan& plan) {
    double percent = 0;
    const char* const end = std::from_chars(text.data(), text.data() + text.size(), percent).ptr;
    if (std::string_view(end) == "%" && percent > 0 && percent <= 100) {
        plan.canary_share = percent / 100;
    } else if (const auto count = parse_decimal(text);
               count && *count >= 1 && *count <= rollout::kCanariesMax) {
        plan.canary_count = *count;
    } else {
        throw CLI::ValidationError("--canary",
                                   "give a share such as 10%, or a number of sidecars from 1 to 50");
    }
}

void add_rollout_apply(CLI::App& apply, const std::shared_ptr<RolloutCommand>& command) {
    apply.add_option("file", command->path, "A sidecar's file, whose routes and clusters are rolled out")
        ->required();
    apply.add_option_function<std::string>(
        "--canary", [command](const std::string& text) { take_canaries(text, command->plan); },
        "The share or number of sidecars that try the version (default 10%)");
    const auto take_watch = [command](const std::string& text) {
        const Result<Duration> time = parse_duration(text);
        if (!time) throw CLI::ValidationError("--watch", time.error().message);
        command->plan.watch = *time;
    };
    apply.add_option_function<std::string>("--watch", take_watch, "How long the trial lasts (default 60s)");
    apply.add_flag_callback("--now", [command] { command->plan.trial = false; }, "Skip the trial");
    apply.add_flag("--dry-run", command->plan.dry_run, "Ask all sidecars, and change nothing");
    apply.callback([command] { *command->options->code = apply_file(*command); });
}

void add_rollout_undo(CLI::App& undo, const std::shared_ptr<RolloutCommand>& command) {
    undo.add_option("--to", command->number, "The version to restore; 0 is each sidecar's own file")
        ->check(whole_number(0));
    undo.add_option("--signed-by", command->signed_by, "The earlier public key that signed that version")
        ->check([](const std::string& text) { return error_message(config::parse_public_key(text)); });
    undo.add_flag("--now")->description("Has no effect: an undo never has a trial");
    undo.callback([command, &undo] {
        command->wish = rollout::Undo::Wish{.to = command->number,
                                            .compare = compare_texts,
                                            .options = options_to_repeat(undo),
                                            .signed_by = command->signed_by};
        *command->options->code = lead_rollout(*command);
    });
}

}  // namespace

void add_ctl_rollout(CLI::App& ctl, const CtlOptionsPtr& options) {
    const auto command = std::make_shared<RolloutCommand>();
    command->options = options;
    rollout::Plan& plan = command->plan;
    plan.keys.prefix = config::QuorumSettings{}.prefix;
    plan.by = config::process_environment()("USER").value_or("ctl") + "@" + config::host_name();
    auto* group =
        ctl.add_subcommand("rollout", "One version of routes and clusters for all sidecars of a service");
    group->require_subcommand(1);
    const auto add = [&](const char* name, const char* description) {
        CLI::App* const one = group->add_subcommand(name, description);
        one->add_option("--service", plan.keys.service, "The sidecars' node.service (or $OUTRIDER_SERVICE)")
            ->envname("OUTRIDER_SERVICE")
            ->required()
            ->check([](const std::string& text) { return error_message(config::parse_node_name(text)); });
        one->add_option("--prefix", plan.keys.prefix, "The sidecars' control.prefix (default outrider/)");
        return one;
    };
    CLI::App* const apply = add("apply", "Ask all sidecars, try the file on a few, then use it everywhere");
    CLI::App* const undo = add("undo", "Restore the previous version everywhere at once, or end a trial");
    for (CLI::App* const one : {apply, undo}) {
        one->add_option("--without", plan.without, "Do not wait for these sidecars")
            ->delimiter(',')
            ->allow_extra_args(false);
        one->add_option("--allow", plan.allow, "Accept that the version weakens this safety")
            ->delimiter(',')
            ->allow_extra_args(false)
            ->check(CLI::IsMember({"callers", "keys", "ranges"}));
        one->add_option("--by", plan.by, "Who rolls out, for the history (default USER@HOST)");
        one->add_option_function<std::string>(
               "--signing-key",
               [&plan](const std::string& path) { plan.private_key = read_private_key(path); },
               "Sign with the key in this file (or $OUTRIDER_SIGNING_KEY)")
            ->envname("OUTRIDER_SIGNING_KEY");
    }
    add_rollout_apply(*apply, command);
    add_rollout_undo(*undo, command);
    add("abort", "End a trial; the current version stays")->callback([command] {
        command->wish = rollout::Undo::Wish{.abort = true};
        *command->options->code = lead_rollout(*command);
    });
    CLI::App* const diff = add("diff", "Show what the file would change, and which safeties it would lose");
    diff->add_option("file", command->path, "A sidecar's file")->required();
    diff->callback([command] { *command->options->code = diff_file(*command, SIZE_MAX); });
    add("status", "Which sidecar serves what, and why")->callback([command] {
        *command->options->code = show_rollouts(*command, false);
    });
    CLI::App* const history = add("history", "The last 20 versions with their results, or the text of one");
    history->add_option("version", command->number, "Print the text of this version")->check(whole_number(1));
    history->callback([command] { *command->options->code = show_rollouts(*command, true); });
    CLI::App* const keygen =
        group->add_subcommand("keygen", "Write a new signing key, and print its public key");
    keygen->add_option("file", command->path, "A new file for the private key")->required();
    keygen->callback([command] { *command->options->code = write_key_pair(command->path); });
}

}  // namespace outrider::cli
