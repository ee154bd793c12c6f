// Deliberate bugs prove that sim_swim finds them. They are enabled like those of control/raft/bugs.h.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::swim {

enum class Bug : int {
    kOneWitness = 501,        // declares death without a helper
    kNeverAsksTheDead = 502,  // a partition never heals
    // A full exchange imports the deaths from the other side of a partition.
    kBelievesOldDeaths = 503,
};

}  // namespace outrider::swim
