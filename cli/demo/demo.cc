#include "cli/demo/demo.h"

#include <array>
#include <cstdio>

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

std::vector<std::string> demo_scenario_names() {
    std::vector<std::string> names;
    for (const tour::Scenario& scenario : tour::kScenarios)
        names.emplace_back(scenario.name);
    return names;
}

int demo(const DemoOptions& options) {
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

}  // namespace outrider::cli
