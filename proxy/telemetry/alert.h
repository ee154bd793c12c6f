// An alert describes one current problem for people on call: what is wrong, since when, and what to do.
#pragma once

#include <algorithm>
#include <optional>
#include <span>
#include <string>
#include <string_view>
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

    // True if the alert is `failing` only because outrider itself refuses requests with a 4xx.
    bool only_refusals = false;
};

// These alerts mean that a payment can be executed twice, so each is a finding of `outrider check`. They are
// listed by id, because that command also asks the sidecars of the previous release. A test compares both
// lists with the table in docs/reference/alerts.md.
inline constexpr std::string_view kFindingAlerts[] = {"store",       "damaged",  "window",    "keyless",
                                                      "unprotected", "unmarked", "early mark"};

// These alerts are notes of `outrider check`.
inline constexpr std::string_view kNoteAlerts[] = {"risks", "schema", "restart", "overridden", "own file"};

// Says whether `id` is one of `kinds`, with or without the name of a route or a store after it.
inline bool is_alert_of(std::span<const std::string_view> kinds, std::string_view id) {
    return std::ranges::any_of(
        kinds, [id](std::string_view kind) { return kind == id || kind == id.substr(0, id.rfind(' ')); });
}

// A critical alert wakes somebody: requests fail, or payments can double. Outrider's own 4xx never counts,
// because any stranger can provoke one.
inline bool is_critical(const Alert& alert) {
    return (alert.failing && !alert.only_refusals) || is_alert_of(kFindingAlerts, alert.id);
}

}  // namespace outrider::proxy
