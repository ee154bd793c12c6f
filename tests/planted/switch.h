// Reports which planted bug is enabled. Only the copy of the source tree that plant.py makes includes this
// header.
#pragma once

#include <cstdlib>

// A planted replacement does not match the indentation of the surrounding code.
#pragma GCC diagnostic ignored "-Wmisleading-indentation"

// The position of the enabled bug in bugs.toml, counted from 1. 0 means that no bug is enabled.
inline const int kPlantedBug = [] {
    const char* const number = std::getenv("OUTRIDER_PLANTED_BUG");
    return number != nullptr ? std::atoi(number) : 0;
}();
