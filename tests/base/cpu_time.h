// Tests bound the cost of an algorithm in CPU time, which does not pass while the machine stalls.
#pragma once

#include <chrono>
#include <ctime>

namespace outrider {

inline std::chrono::duration<double> cpu_time() {
    return std::chrono::duration<double>(static_cast<double>(std::clock()) / CLOCKS_PER_SEC);
}

}  // namespace outrider
