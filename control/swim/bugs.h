// Lists the deliberate bugs that prove that the simulator sim_swim finds faults. base/deliberate_bug.h says
// how they are enabled.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::swim {

enum class Bug : int {
    // A member declares a death that no helper has confirmed.
    kOneWitness = 501,
    // Dead members are never pinged again, so a partition never heals.
    kNeverAsksTheDead = 502,
    // A full exchange imports the deaths from the other side of a partition.
    kBelievesOldDeaths = 503,
};

}  // namespace outrider::swim
