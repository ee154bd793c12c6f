// Runs one worker's commands (shared/backend.h) on a connection to PostgreSQL.
//
// It has no notifications, because LISTEN does not work through PgBouncer. Waiting duplicates poll.
#pragma once

#include <memory>

#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/postgres/problem.h"
#include "filters/idempotency/shared/backend.h"
#include "filters/idempotency/shared/counts.h"

namespace outrider::idempotency::postgres {

// All threads of a store share this.
struct StoreState {
    explicit StoreState(const config::StoreSettings& of) : settings(of), problems(of.name) {}

    const config::StoreSettings settings;
    ProblemLog problems;
    SharedCounts counts;
};

std::unique_ptr<Backend> make_backend(uv::Loop& loop, std::shared_ptr<StoreState> state,
                                      Backend::Listener& listener);

}  // namespace outrider::idempotency::postgres
