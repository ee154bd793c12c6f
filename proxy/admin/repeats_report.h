// Builds the overview's part on repeats: the totals, the paths with the most, and the lines that stop them.
//
// The lines are a copy of the path's route with a narrower match and with [route.idempotency]. They hide what
// /config hides. They never guess what identifies a person, because a wrong guess could make two people one.
#pragma once

#include <cstddef>

#include "proxy/admin/admin_reply.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

inline constexpr std::size_t kRepeatedPathsMax = 10;

// Returns null unless a route has `observe_duplicates`.
Json repeats_json(const Snapshot& snapshot);

}  // namespace outrider::proxy
