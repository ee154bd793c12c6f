#include "cli/ctl/rollout_status.h"

#include <cstdio>

#include <fmt/format.h>

#include "base/printable.h"
#include "control/client/transact.h"
#include "control/rollout/command.h"
#include "control/rollout/local_configs.h"
#include "control/rollout/signatures.h"

namespace outrider::cli {
namespace {

std::string why_it_serves(const rollout::Keys& keys, const rollout::View& view,
                          const rollout::View::Sidecar& sidecar) {
    const rollout::Report& report = sidecar.report.value;
    const std::uint64_t current = view.current->id.number;
    if (sidecar.registration.lease.value == 0) return "is registered without a lease, so rollouts ignore it";
    if (!sidecar.report) return "has not reported its status";
    if (report.draining) return "drains";
    if (!report.why.empty() && !report.checked.dry_run())
        return fmt::format("rejects version {}: {}", report.checked.number, report.why.front());
    if (report.no_version) return "serves no version yet";
    if (view.next && report.serves == view.next->id.number) return "canary";
    if (current != 0 && !report.public_keys.empty() &&
        !is_signed(report.public_keys, keys, view.current.value))
        return std::string(rollout::kNotSigned);
    if (rollout::is_older(current, report.serves))
        return fmt::format(
            "keeps version {} because the current version {} is older; the next apply brings all sidecars to "
            "the same version",
            report.serves, current);
    return report.serves == current ? "current" : fmt::format("has not switched to version {} yet", current);
}

void print_status(CtlRun& run, const rollout::Keys& keys, const rollout::View& view) {
    const std::string& service = keys.service;
    const rollout::VersionId& current = view.current->id;
    const bool local_configs = current.number == 0 || current.sha256 == rollout::sha256_of("");
    std::string head = fmt::format("{}: version {} is current{}\n", service, current.number,
                                   local_configs ? " (each sidecar's local config file)" : "");
    if (view.current_damaged()) head = fmt::format("{}: {}\n", service, rollout::kCurrentDamaged);
    proxy::Json json{{"service", service}, {"current", current.number}, {"sidecars", proxy::Json::array()}};
    if (view.next && view.next->id.number == 0) {
        head += fmt::format("{}\n", rollout::kNextDamaged);
    } else if (view.next && !view.next->id.dry_run()) {
        const rollout::Next& next = view.next.value;
        json["next"] = {{"version", next.id.number}, {"by", next.by}, {"canaries", next.canaries}};
        const std::string stage = next.canaries.empty()
                                      ? "the sidecars are validating it"
                                      : "canary phase on " + rollout::some_names(next.canaries);
        head +=
            printable(fmt::format("{} is rolling out version {}: {}", next.by, next.id.number, stage)) + "\n";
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
                                    {"local_config_weaker", sidecar.report->local_config.weaker},
                                    {"local_config_stricter", sidecar.report->local_config.stricter}});
    }

    std::string warnings;
    const rollout::Lines behind = view.left_behind();
    json["left_behind"] = behind;
    if (!behind.empty())
        warnings = "warning " + printable(rollout::left_behind_line(behind, current.number)) + "\n";
    for (const std::string& line : rollout::local_config_warnings(view))
        warnings += "warning " + printable(line) + "\n";
    run.print(run.json() ? json_line(json)
                         : head + (table.empty() ? "no sidecar is registered\n" : table.text()) + warnings);
}

// Returns what has become of a version. The stored result may be outdated, because a later commit does not
// rewrite older records, and a killed `ctl` writes nothing.
std::string current_result(const rollout::View& view, std::uint64_t number, const std::string& stored) {
    if (stored == rollout::kInUse && number != view.current->id.number) return "replaced";
    if (stored != rollout::kProposed) return stored;
    return number == view.next->id.number ? "under way"
                                          : "undone: the command exited without recording a result";
}

void print_text(CtlRun& run, const std::string& text) {
    const std::string safe = printable_lines(text);
    if (safe != text)
        std::fputs("outrider ctl: control characters are shown as \\xNN; --json has the exact text\n",
                   stderr);
    run.print(safe);
}

void print_history(CtlRun& run, const rollout::View& view, std::optional<std::uint64_t> shown) {
    if (shown && view.versions.empty()) {
        run.fail(fmt::format("the control plane has no config version {}", *shown));
        return;
    }

    Table table({"VERSION", "AT", "BY", "RESULT"});
    for (const auto& [number, record] : view.versions) {
        if (record.lease.value != 0) continue;  // a dry run
        const std::string result = current_result(view, number, record->result);
        table.add({std::to_string(number), printable(record->at), printable(record->by), printable(result)});
        proxy::Json json{{"version", number}, {"at", record->at}, {"by", record->by}, {"result", result}};
        if (shown) json["text"] = record->text;
        if (run.json()) run.print(json_line(json));
        if (!run.json() && shown) print_text(run, record->text);
    }
    if (!run.json() && !shown) run.print(table.text());
}

}  // namespace

std::string json_line(const proxy::Json& value) {
    return printable_json(
               value.dump(-1, ' ', /*ensure_ascii=*/false, proxy::Json::error_handler_t::replace)) +
           "\n";
}

void read_view(CtlRun& run, const rollout::Keys& keys, std::vector<store::Op> reads,
               std::function<void(const rollout::View&)> done) {
    store::TxnRequest txn;
    txn.success = std::move(reads);
    client::transact(run.client(), txn, {},
                     [&run, keys, done = std::move(done)](const Result<rollout::TxnResult>& reply) {
                         if (reply) {
                             done(keys.view_of(*reply));
                         } else {
                             run.fail(printable(reply.error().message));
                         }
                     });
}

int show_rollout_status(const CtlOptions& options, const rollout::Keys& keys) {
    const std::vector<store::Op> reads{rollout::get(keys.rollouts()), rollout::get(keys.registry()),
                                       rollout::get(keys.reports())};
    CtlRun run(options);
    const auto on_view = [&](const rollout::View& view) {
        print_status(run, keys, view);
        run.finish();
    };
    return run.run([&] { read_view(run, keys, reads, on_view); });
}

int show_rollout_history(const CtlOptions& options, const rollout::Keys& keys,
                         std::optional<std::uint64_t> number) {
    const std::vector<store::Op> reads{rollout::get(keys.rollouts()),
                                       rollout::get(number ? keys.version(*number) : keys.versions())};
    CtlRun run(options);
    const auto on_view = [&](const rollout::View& view) {
        print_history(run, view, number);
        run.finish();
    };
    return run.run([&] { read_view(run, keys, reads, on_view); });
}

}  // namespace outrider::cli
