// An alert describes one current problem for people on call: what is wrong, since when, and what to do.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::proxy {

struct Alert {
    std::string id;        // stable while the alert lasts
    bool failing = false;  // requests fail because of it
    std::string what;
    std::string action;
    std::vector<std::string> details{};
    std::optional<WallTime> since{};  // where the source knows
    Duration grace{0};                // younger alerts are hidden
};

}  // namespace outrider::proxy
