// Checks the replies that clients get against the true history. history.h states the rules, and
// records each violation.
#pragma once

#include "tests/sim/caller.h"
#include "tests/sim/key_space.h"

namespace outrider::sim {

// Checks the reply to a read. `floor` is History::latest_seen_revision() at the start of the request.
void check_read(KeySpace& space, const Request& request, const Reply& reply, store::Revision floor);

// Checks the reply to a put, a deletion, a transaction or a compaction. A write whose session was forgotten
// may or may not have taken effect, so it always passes.
void check_write(KeySpace& space, const Request& request, const Reply& reply, store::Revision floor);

}  // namespace outrider::sim
