// `outrider demo` is a tour of the features, with real processes on loopback.
//
// After the scenario `fleet`, which is the last one, a small fleet stays up until Ctrl-C.
#pragma once

#include <cstdint>
#include <string>

#include "cli/common/options.h"

namespace outrider::cli {

struct DemoOptions {
    // Names the only scenario to run. If it is empty, all scenarios run.
    std::string scenario;

    bool exit_after_scenarios = false;
    bool skip_scenarios = false;

    // The fleet that stays up uses these ports, or free ones in place of taken ones.
    std::uint16_t port = 8080;
    std::uint16_t admin_port = 9901;
    std::uint16_t fleet_port = 9902;
};

void add_demo(CLI::App& app, int& code);

}  // namespace outrider::cli
