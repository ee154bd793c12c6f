// Implements the command line that all simulators share.
//
//   --seeds A..B     simulates each seed, and stops at the first one that violates an invariant
//   --seed N         simulates one seed
//   --trace          prints every event
//   --seconds S      does not start another seed after that time
//   --keep-going     prints every failing seed instead of stopping at the first
//   --calm           injects no faults, to measure the simulator's speed
//   --twice          runs each seed twice, and fails if the two runs differ
//
// At the end it prints the seeds per second, and the ratio of virtual time to real time.
#pragma once

#include <functional>

#include "tests/sim/summary.h"

namespace outrider::sim {

struct Mode {
    // The program's name, for messages.
    const char* name;

    std::function<Summary(std::uint64_t seed, bool calm, bool trace)> simulate;
};

// Returns the exit status: 0 if all seeds pass, 1 if a seed fails, and 2 for invalid arguments.
int run(int argc, char** argv, const Mode& mode);

// These run one seed of sim_raft and of sim_store.
Summary simulate_consensus(std::uint64_t seed, bool calm, bool trace);
Summary simulate_key_space(std::uint64_t seed, bool calm, bool trace);

}  // namespace outrider::sim
