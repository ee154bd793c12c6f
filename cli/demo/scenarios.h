// Declares the scenarios of the tour; each has a file scenario_NAME.cc. A scenario prints what it measured,
// and throws ScenarioFailure unless those numbers show that the feature works.
#pragma once

#include "cli/demo/demo.h"
#include "cli/demo/stage.h"

namespace outrider::cli::tour {

void show_keys(Stage& stage);
void show_restart(Stage& stage);
void show_health(Stage& stage);
void show_batch(Stage& stage);
void show_leader(Stage& stage);
void show_fleet(Stage& stage);

// Runs a fleet under light load for the visitor, until a signal throws Interrupted.
[[noreturn]] void run_standing_fleet(Stage& stage, const DemoOptions& options);

}  // namespace outrider::cli::tour
