// Infers a RetryBudget's internal counts by copying it and counting the retries that the copy grants.
#pragma once

#include <cstdint>

#include "filters/retry/retry_budget.h"

namespace outrider::filters {

// Returns the number of requests in the window minus the number of retries. With a ratio of 1, each request
// pays for one retry.
inline std::int64_t window_balance(RetryBudget budget, Instant now) {
    budget.configure(1, 0);
    std::int64_t balance = 0;
    while (!budget.try_retry(now)) {
        budget.on_request(now);
        --balance;
    }
    do {
        ++balance;
    } while (budget.try_retry(now));
    return balance;
}

// The budget must have no requests in its window.
inline std::uint64_t retries_in_window(const RetryBudget& budget, Instant now) {
    return static_cast<std::uint64_t>(-window_balance(budget, now));
}

}  // namespace outrider::filters
