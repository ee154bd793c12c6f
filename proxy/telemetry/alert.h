// An alert describes one current problem for people on call: what is wrong, since when, and what to do.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::proxy {

struct Alert {
    // The id stays the same while the problem lasts. docs/reference/alerts.md lists how the ids begin.
    std::string id;

    bool failing = false;  // requests fail because of it
    std::string what{};    // the problem, in one line
    std::string action{};  // what the operator should do
    std::vector<std::string> details{};

    // If the alert's source leaves this unset, AlertHistory sets it to the time at which it first
    // saw the alert.
    std::optional<WallTime> since{};

    // The alert is hidden until the problem has lasted this long.
    Duration grace{0};
};

}  // namespace outrider::proxy
