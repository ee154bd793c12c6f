// Shows a rollout, a canary phase that rolls back a bad config version, and gossip that delivers a version
// without the control plane.
#include <algorithm>
#include <sstream>

#include <nlohmann/json.hpp>

#include "base/json/document.h"
#include "cli/demo/examples.h"
#include "cli/demo/fleet.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {
namespace {

constexpr const char* kNewGreeting = "good evening";

// Returns the text of a step in the output of `ctl --json rollout apply`. The step must be there.
std::string text_of_step(const Process& command, const std::string& step) {
    std::istringstream lines(command.output());
    for (std::string line; std::getline(lines, line);) {
        const auto json = json::parse_document(line);
        if (json.is_object() && json.value("step", "") == step) return json.value("text", "");
    }
    throw ScenarioFailure{.reason =
                              fmt::format("the rollout did not end as \"{}\":\n{}", step, command.output())};
}

std::size_t version_of(const Sidecar& sidecar) {
    return metric(sidecar.admin_port, "outrider_rollout_version{");
}

bool serves_good_version(const Sidecar& sidecar) {
    return ask(sidecar.port, {.path = "/greeting"}).body.starts_with(kNewGreeting) &&
           ask(sidecar.port, balance_request(0)).status == 200;
}

void wait_for_good_version(Stage& stage, const Fleet& fleet) {
    stage.wait_for("all sidecars to serve version 1",
                   [&] { return std::ranges::all_of(fleet.sidecars(), serves_good_version); });
}

Tally sum_of(const std::vector<Tally>& tallies) {
    Tally sum;
    for (const Tally& tally : tallies) {
        sum.succeeded += tally.succeeded;
        sum.failed += tally.failed;
    }
    return sum;
}

void roll_out_good_version(Stage& stage, Fleet& fleet) {
    say("Config version 1 changes a greeting. One of three sidecars, the canary, tries it first under load.");
    const Process& command =
        fleet.roll_out("good", fleet_config_with_greeting(kNewGreeting), "--canary-duration=8s");
    report("done", "{}", text_of_step(command, "done"));
    wait_for_good_version(stage, fleet);
    const Tally load = sum_of(fleet.tallies());
    report("the clients", "{} of {} requests failed", load.failed, load.total());
    check(load.failed == 0, "requests failed during the rollout of a good config version");
}

void roll_out_bad_version(Stage& stage, Fleet& fleet) {
    say("Config version 2 has a typo in a path: /acounts.");
    const std::string config =
        with_replacement(fleet_config_with_greeting(kNewGreeting), R"("/accounts")", R"("/acounts")");
    const Process& command = fleet.roll_out("bad", config, "--canary-duration=30s");
    report("undone", "{}", text_of_step(command, "undone"));
    wait_for_good_version(stage, fleet);
    const std::vector<Tally> tallies = fleet.tallies();
    report("the clients", "{}, {} and {} requests failed on the three sidecars", tallies[0].failed,
           tallies[1].failed, tallies[2].failed);
    const auto harmed = std::ranges::count_if(tallies, [](const Tally& tally) { return tally.failed > 0; });
    check(harmed == 1, "the bad config version did not fail on exactly one sidecar");
}

void join_without_control_plane(Stage& stage, Fleet& fleet) {
    say("All three control-plane nodes get kill -9. Then a new sidecar starts with the old config file.");
    fleet.kill_control_plane();
    const Sidecar alone =
        fleet.start_pod({.name = "alone", .config = without_table(kFleetExample, "[gossip]")});
    stage.wait_for("the sidecar without gossip to start",
                   [&] { return ask(alone.admin_port, {.path = "/rollout"}).status == 200; });
    const Sidecar member = fleet.start_pod({.name = "ledger-3", .config = kFleetExample});
    const Instant started_at = uv::read_clock();
    stage.wait_until_ready(member);
    stage.wait_for("gossip to deliver version 1", [&] { return serves_good_version(member); });
    const double took = seconds_since(started_at);

    check(version_of(alone) == 0, "a sidecar got a config version without the control plane or gossip");
    report("without gossip", "the sidecar has no config version");
    report("with gossip", "the sidecar serves version {} after {:.1f} s", version_of(member), took);
    wait_for_good_version(stage, fleet);
}

}  // namespace

void show_fleet(Stage& stage) {
    Fleet fleet(stage, {});
    roll_out_good_version(stage, fleet);
    roll_out_bad_version(stage, fleet);
    join_without_control_plane(stage, fleet);
}

}  // namespace outrider::cli::tour
