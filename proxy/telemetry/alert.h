// An alert describes one current problem for on-call engineers: what is wrong, since when, and what to do.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/alert_table.h"
#include "base/time.h"

namespace outrider::proxy {

struct Alert {
    // The id stays the same while the problem lasts. `name` is that of a route, cluster, store or the like.
    struct Id {
        Id(AlertKind kind, const std::string& name = {})
            : row(kind.row), text(std::string(row.id) + (name.empty() ? "" : " " + name)) {}
        AlertRow row;
        std::string text;
    };

    Id id;
    bool severe = false;   // chooses AlertRow::harm_if_severe
    std::string what{};    // the problem, in one line
    std::string action{};  // what the operator should do
    std::vector<std::string> details{};

    // Only `requests_failing` has these labels, by which a Prometheus rule finds the route's counters.
    std::string listener{};
    std::string route{};

    // If the alert's source leaves this unset, AlertHistory sets it to the time at which it first
    // saw the alert.
    std::optional<WallTime> since{};

    Harm harm() const { return severe ? id.row.harm_if_severe.value_or(id.row.harm) : id.row.harm; }
    bool failing() const { return harm() != Harm::kNone && harm() != Harm::kDuplicates; }
};

inline bool is_critical(const Alert& alert) {
    return alert.harm() > Harm::kRefusals;
}

}  // namespace outrider::proxy
