// Describes the duplicate requests that `observe_duplicates` has found.
#pragma once

#include <cstdint>

#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

struct Snapshot;

// Builds the overview's section on repeated requests. Returns a JSON null unless a route is observed.
Json duplicates_json(const Snapshot& snapshot);

// Counts the unblocked duplicates with an idempotency key since startup, on the paths that still have no
// route with [route.idempotency].
std::uint64_t unstopped_retries(const Snapshot& snapshot);

}  // namespace outrider::proxy
