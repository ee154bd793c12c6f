// `outrider ctl fleet` prints rollout::Fleet, whose strings are already safe for a terminal.
#include "control/rollout/fleet.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "cli/ctl/run.h"
#include "config/settings/settings.h"
#include "config/text/syntax.h"
#include "control/client/transact.h"
#include "control/rollout/command.h"

namespace outrider::cli {
namespace {

using rollout::Fleet;

constexpr Duration kFleetStatusTimeout = std::chrono::seconds(2);
constexpr std::string_view kEmptyFleetAdvice =
    "check --prefix and --endpoints, and node.service in the sidecars' config files";

struct FleetCommand {
    CtlOptionsPtr options;
    std::string prefix = config::ControlClientSettings{}.prefix;
    std::string service;  // empty for all services
};

std::string service_heading(const Fleet::Service& service) {
    std::string out =
        fmt::format("{}: {}, version {}, {} of {} ready", service.name, name_of(service.severity),
                    service.version, service.ready, service.sidecars.size());
    if (service.vanished_count != 0) out += fmt::format(", {} vanished", service.vanished_count);
    if (!service.rollout.empty()) out += "\n" + service.rollout;
    if (!service.left_behind.empty())
        out += "\n" + rollout::left_behind_line(service.left_behind, service.version);
    return out + "\n";
}

std::string vanished_lines(const Fleet::Service& service) {
    std::string out;
    for (const Fleet::Vanished& gone : service.vanished) {
        out += fmt::format("{}{} vanished in the last hour without draining\n", gone.name,
                           gone.address.empty() ? "" : " at " + gone.address);
    }
    if (service.vanished_count > service.vanished.size())
        out += fmt::format("and {} more vanished\n", service.vanished_count - service.vanished.size());
    return out;
}

std::string version_cell(const Fleet::Sidecar& sidecar) {
    if (sidecar.no_version) return "none";
    return fmt::format("{}{}", sidecar.version, sidecar.canary ? " (canary)" : "");
}

std::string readiness_cell(const Fleet::Sidecar& sidecar) {
    if (sidecar.ready) return "yes";
    return sidecar.draining ? "drains" : "no";
}

std::string sidecars_table(const Fleet::Service& service) {
    const auto cell = [](std::string text) { return text.empty() ? "-" : std::move(text); };
    Table table({"SIDECAR", "ADDRESS", "OUTRIDER", "VERSION", "READY", "APPLICATION", "LEADS", "PROBLEM"});
    for (const Fleet::Sidecar& sidecar : service.sidecars) {
        const bool has_health = sidecar.application != rollout::Health::Application::kUnknown;
        const std::string application = has_health ? std::string(name_of(sidecar.application)) : "-";
        const std::string first_problem = sidecar.problems.empty() ? "-" : sidecar.problems.front().what;
        table.add({cell(sidecar.name), cell(sidecar.address), cell(sidecar.outrider), version_cell(sidecar),
                   readiness_cell(sidecar), application,
                   cell(fmt::format("{}", fmt::join(sidecar.leads, ","))), first_problem});

        // Each further problem gets a row of its own.
        for (std::size_t i = 1; i < sidecar.problems.size(); ++i)
            table.add({"", "", "", "", "", "", "", sidecar.problems[i].what});
    }
    return table.empty() ? "" : table.text();
}

std::string fleet_text(const Fleet& fleet) {
    std::string out;
    for (const std::string& voter : fleet.silent_voters)
        out += fmt::format("voting control-plane node {} is down or unreachable; see `outrider ctl status`\n",
                           voter);
    if (fleet.services.empty()) out += fmt::format("no sidecar is registered; {}\n", kEmptyFleetAdvice);
    for (const Fleet::Service& service : fleet.services) {
        if (!out.empty()) out += "\n";
        out += service_heading(service) + vanished_lines(service) + sidecars_table(service);
    }
    return out;
}

void print_fleet(CtlRun& run, const Fleet& fleet) {
    run.print(run.json() ? to_json(fleet) + "\n" : fleet_text(fleet));
    run.finish();
}

int show_fleet(const FleetCommand& command) {
    store::TxnRequest read;
    for (const std::string& key_prefix : rollout::fleet_key_prefixes(command.prefix, command.service))
        read.success.push_back(rollout::get(key_prefix));

    CtlRun run(*command.options);
    Fleet fleet;
    // The fleet is worth showing without the control plane's status, so a failure of that call is ignored.
    const auto on_status = [&](const client::Reply<v3::StatusResponse>& reply) {
        for (const std::string& voter : reply.body.outridersilentvoters())
            fleet.add_silent_voter(voter);
        print_fleet(run, fleet);
    };
    const auto on_keys = [&](const Result<rollout::TxnResult>& reply) {
        if (!reply) {
            run.fail(printable(reply.error().message));
            return;
        }
        fleet = rollout::fleet_of(command.prefix, *reply);
        if (fleet.services.empty() && !command.service.empty()) {
            run.fail(fmt::format("the control plane has no service named {}; {}", command.service,
                                 kEmptyFleetAdvice));
            return;
        }
        run.client().call(v3::StatusRequest(), {.timeout = kFleetStatusTimeout}, on_status);
    };
    return run.run([&] { client::transact(run.client(), read, {}, on_keys); });
}

}  // namespace

void add_ctl_fleet(CLI::App& ctl, const CtlOptionsPtr& options) {
    const auto command = std::make_shared<FleetCommand>();
    command->options = options;
    CLI::App* const fleet = ctl.add_subcommand(
        "fleet", "Show all services and sidecars, with leaders, alerts and vanished sidecars");
    fleet->fallthrough();
    fleet->add_option("service", command->service, "Show only this service")
        ->check([](const std::string& text) { return error_message(config::parse_node_name(text)); });
    fleet->add_option("--prefix", command->prefix, "The sidecars' control.prefix (default outrider/)");
    fleet->callback([command] { *command->options->exit_code = show_fleet(*command); });
}

}  // namespace outrider::cli
