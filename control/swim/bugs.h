// Deliberate errors, to prove that sim_swim finds them; switched as those of control/raft/bugs.h.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::swim {

enum class Bug : int {
    kNone = 0,
    kOneWitness = 501,         // the asker declares a death without a helper
    kNeverAsksTheDead = 502,   // a cut network never heals
    kBelievesOldDeaths = 503,  // a full exchange brings the deaths of a cut's other side
};

}  // namespace outrider::swim
