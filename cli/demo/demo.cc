#include "cli/demo/demo.h"

#include <array>
#include <cstdio>

#include <CLI/CLI.hpp>

#include "cli/demo/scenarios.h"

namespace outrider::cli {
namespace tour {
namespace {

struct Scenario {
    const char* name;
    const char* story;
    const char* files;
    void (*show)(Stage&);
};

constexpr std::array kScenarios{
    Scenario{.name = "keys",
             .story = "A payment is sent three times with one Idempotency-Key.",
             .files = "examples/idempotent.toml",
             .show = show_keys},
    Scenario{.name = "restart",
             .story = "The service is killed while requests keep arriving.",
             .files = "examples/restart.toml",
             .show = show_restart},
    Scenario{.name = "health",
             .story = "One of three replicas hangs, and later recovers.",
             .files = "examples/health.toml",
             .show = show_health},
    Scenario{.name = "batch",
             .story = "Many clients send small payments and reads at the same time.",
             .files = "examples/batch.toml",
             .show = show_batch},
    Scenario{.name = "leader",
             .story = "Three replicas share a journal. Only the leader may write, and the leader dies.",
             .files = "examples/leader.toml",
             .show = show_leader},
    Scenario{
        .name = "fleet",
        .story =
            "A three-node control plane rolls out a good config version and a bad one, and is then killed.",
        .files = "examples/fleet.toml, examples/control/node.toml",
        .show = show_fleet},
};

// Returns false if the scenario failed, and then prints the reason.
bool play(const Scenario& scenario) {
    print_line(fmt::format("\n{}: {}", scenario.name, scenario.story));
    try {
        Stage stage;
        scenario.show(stage);
    } catch (const ScenarioFailure& failure) {
        fmt::print(stderr, "outrider demo: scenario {} failed: {}\n", scenario.name, failure.reason);
        return false;
    }
    say("Example config: {}", scenario.files);
    return true;
}

bool is_chosen(const Scenario& scenario, const DemoOptions& options) {
    return options.scenario.empty() || options.scenario == scenario.name;
}

}  // namespace
}  // namespace tour

namespace {

std::vector<std::string> demo_scenario_names() {
    std::vector<std::string> names;
    for (const tour::Scenario& scenario : tour::kScenarios)
        names.emplace_back(scenario.name);
    return names;
}

// Runs the tour, and returns the exit code. The code is 1 if a scenario failed, if the last fleet did not
// start, or if a signal interrupted a tour with `exit_after_scenarios`.
int run_demo(const DemoOptions& options) {
    tour::catch_signals();
    bool has_failed = false;
    try {
        tour::print_line(
            "These are real processes on loopback. The service is the ledger, a small sample bank.");
        for (const tour::Scenario& scenario : tour::kScenarios) {
            if (options.skip_scenarios || !tour::is_chosen(scenario, options)) continue;
            const bool shown = tour::play(scenario);
            if (!shown) has_failed = true;
        }
        if (!options.exit_after_scenarios && tour::is_chosen(tour::kScenarios.back(), options)) {
            tour::Stage stage;
            tour::run_standing_fleet(stage, options);
        }
    } catch (const tour::ScenarioFailure& failure) {
        fmt::print(stderr, "outrider demo: the fleet did not start: {}\n", failure.reason);
        has_failed = true;
    } catch (const tour::Interrupted&) {
        if (options.exit_after_scenarios) has_failed = true;
    }
    std::puts("\nAll processes have stopped.");
    return has_failed ? 1 : 0;
}

}  // namespace

void add_demo(CLI::App& app, int& code) {
    const auto options = std::make_shared<DemoOptions>();
    auto* demo = app.add_subcommand(
        "demo", "Take a tour of the features, then leave a small fleet running to experiment with");
    auto* scenario = demo->add_option("scenario", options->scenario,
                                      "Run only this scenario; the fleet keeps running only after `fleet`")
                         ->check(CLI::IsMember(demo_scenario_names()));
    auto* exit_flag = demo->add_flag("--exit", options->exit_after_scenarios,
                                     "Exit after the scenarios, with code 1 if one of them failed");
    demo->add_flag("--skip-scenarios", options->skip_scenarios,
                   "Skip the scenarios, and only start the fleet")
        ->excludes(scenario, exit_flag);
    demo->add_option("--port", options->port,
                     "The port of the fleet's first sidecar (default 8080, or any free port)");
    demo->add_option("--admin-port", options->admin_port,
                     "The port of that sidecar's admin UI (default 9901, or any free port)");
    demo->add_option("--fleet-port", options->fleet_port,
                     "The port of the fleet's admin UI (default 9902, or any free port)");
    demo->callback([=, &code] { code = run_demo(*options); });
}

}  // namespace outrider::cli
