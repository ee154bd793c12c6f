// The load generator's two modes: send load for a given time, or hold connections open in a given state.
#pragma once

#include <string>

#include "bench/programs/load_options.h"

namespace outrider::bench {

// Runs a closed loop, an open loop or a fixed number of requests. Prints the result, and returns the
// process's exit code.
int run_load(const LoadOptions& options);
// Holds idle, waiting or dripping connections open until standard input closes.
int run_hold(const LoadOptions& options);

// The bytes of a request for `path`.
std::string make_request(const LoadOptions& options, const std::string& path);

}  // namespace outrider::bench
