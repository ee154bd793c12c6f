// Formats Raft's messages, entries and configurations as one line each, for scripts and traces.
#pragma once

#include <string>

#include "control/raft/effects.h"

namespace outrider::raft {

// Returns a line such as "1 -> 2 append term=1 prev=0/0 entries=[1/1 noop] commit=0".
std::string describe(const Message& message);

// Returns the index, the term and the content, such as "1/1 noop".
std::string describe(const Entry& entry);

// Returns a line such as "1 2 3 learner:4".
std::string describe(const Configuration& configuration);

}  // namespace outrider::raft
