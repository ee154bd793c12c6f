// Implements the anti-replay window of RFC 4303 section 3.4.3: it remembers which of one sender's latest
// 1,024 counters have arrived. Pure.
#pragma once

#include <algorithm>
#include <bitset>
#include <cstdint>

namespace outrider::mesh {

class Window {
  public:
    Window() = default;

    // Marks every counter up to `counter` as seen.
    explicit Window(std::uint64_t counter) : highest_(counter) { seen_.set(); }

    // Marks `counter` as seen, and returns true if it is new. Returns false for a counter that was seen
    // before, or is older than the window.
    bool accept(std::uint64_t counter) {
        if (counter > highest_) {
            seen_ <<= std::min<std::uint64_t>(counter - highest_, seen_.size());
            highest_ = counter;
        }
        const std::uint64_t distance = highest_ - counter;
        if (distance >= seen_.size() || seen_[distance]) return false;
        seen_.set(distance);
        return true;
    }

  private:
    std::uint64_t highest_ = 0;
    std::bitset<1024> seen_;  // indexed by distance from highest_
};

}  // namespace outrider::mesh
