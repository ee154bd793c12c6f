// Remembers the newest counters of one process, to drop replayed datagrams (RFC 4303 section 3.4.3). Pure.
#pragma once

#include <algorithm>
#include <bitset>
#include <cstdint>

namespace outrider::mesh {

class Window {
  public:
    Window() = default;
    // Marks every counter up to `counter` as seen.
    explicit Window(std::uint64_t counter) : highest_(counter) { taken_.set(); }

    // Returns false for a counter that was seen before, or is too old to tell.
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
    std::bitset<1024> taken_;  // indexed by distance from highest_
};

}  // namespace outrider::mesh
