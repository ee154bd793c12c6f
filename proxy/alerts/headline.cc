#include "proxy/alerts/headline.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/bytes.h"

namespace outrider::proxy {

Headline headline_of(const HeadlineFacts& facts) {
    if (facts.serves_nothing) return {"bad", "No requests can be served: the service is down"};

    const std::string duplicates = fmt::format("{} with an idempotency key reached the service",
                                               count_of(facts.unstopped_retries, "duplicate"));
    if (facts.alerts.empty()) {
        if (facts.unstopped_retries != 0) return {"warn", duplicates};
        return {"good", "All is well", facts.healthy_since};
    }

    const Alert& worst = facts.alerts.front();
    if (worst.failing()) return {"bad", "Requests are failing", worst.since};
    const auto silent = std::ranges::find_if(
        facts.alerts, [](const Alert& alert) { return alert.id.row.id == "endpoint_not_responding"; });
    if (silent != facts.alerts.end()) return {"warn", silent->what, silent->since};

    const std::string state = fmt::format("{}, with {}", facts.ready ? "Working" : "Not ready",
                                          count_of(facts.alerts.size(), "problem"));
    if (facts.unstopped_retries != 0) return {"warn", state + "; " + duplicates};
    return {"warn", state, worst.since};
}

}  // namespace outrider::proxy
