// Remembers the newest counters of one process, so that a repeated datagram is dropped (RFC 4303 section 3.4.3). Pure.
#pragma once

#include <algorithm>
#include <bitset>
#include <cstdint>

namespace outrider::mesh {

class Window {
  public:
    Window() = default;
    // Everything up to `counter` counts as taken.
    explicit Window(std::uint64_t counter) : highest_(counter) { taken_.set(); }

    // False: taken before, or too old to tell.
    bool take(std::uint64_t counter) {
        if (counter > highest_) {
            taken_ <<= std::min<std::uint64_t>(counter - highest_, taken_.size());
            highest_ = counter;
        }
        const std::uint64_t distance = highest_ - counter;
        if (distance >= taken_.size() || taken_[distance]) return false;
        taken_.set(distance);
        return true;
    }

  private:
    std::uint64_t highest_ = 0;
    std::bitset<1024> taken_;  // by their distance from the highest one
};

}  // namespace outrider::mesh
