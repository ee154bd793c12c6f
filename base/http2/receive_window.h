// Sizes the receive windows of streams. A window is the number of body bytes that the peer may send before it
// must wait for us (RFC 9113 section 5.2). Pure: time is an argument.
//
// A stream carries at most one window in each round trip. So the window grows when most of it was forwarded
// within two round trips, as in QUIC's auto-tuning. A stream with a slow sender or a slow consumer keeps its
// window. HTTP/2 cannot shrink the window of one stream. It can only shrink the windows of all streams of a
// connection together (InitialWindow).
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>

#include "base/time.h"

namespace outrider::http2 {

inline constexpr std::uint32_t kStreamWindow = 65'535;
inline constexpr std::uint32_t kStreamWindowMax = 8 << 20;

// Tracks the window of one stream. All sizes are in bytes.
class ReceiveWindow {
  public:
    std::uint32_t size() const { return size_; }

    // Returns the bytes above the initial window.
    std::uint32_t growth() const { return size_ - kStreamWindow; }

    // Returns the sum of the bytes that on_forwarded() has recorded.
    std::uint64_t total_forwarded() const { return total_; }

    // Records the size that the session has granted to the peer.
    void grow_to(std::uint32_t bytes) { size_ = bytes; }

    // Returns a window that would have carried this stream without a stall. The connection's next stream may
    // begin its growth there.
    std::uint32_t needed() const {
        return static_cast<std::uint32_t>(std::min<std::uint64_t>(size_, 2 * total_));
    }

    // Records bytes that the consumer has taken, and returns the size that the window should have.
    // `round_trip` is 0 while it is unknown.
    std::uint32_t on_forwarded(std::size_t bytes, Instant now, Duration round_trip) {
        if (forwarded_ == 0) began_ = now;
        forwarded_ += bytes;
        total_ += bytes;
        if (forwarded_ < size_ / 4 * 3) return size_;
        forwarded_ = 0;
        if (now - began_ >= 2 * round_trip) return size_;

        // A window of one byte per nanosecond of the round trip allows 1 GB/s. A nearby peer needs no more.
        const auto useful = static_cast<std::uint64_t>(round_trip / std::chrono::nanoseconds(1));

        const std::uint64_t wanted =
            std::min<std::uint64_t>({useful, kGrowthFactor * size_, kStreamWindowMax});
        return std::max(size_, static_cast<std::uint32_t>(wanted));
    }

  private:
    // Each step costs a round trip, and two steps reach the largest window.
    static constexpr std::uint64_t kGrowthFactor = 16;

    Instant began_{};
    std::uint64_t total_ = 0;
    std::size_t forwarded_ = 0;  // since began_
    std::uint32_t size_ = kStreamWindow;
};

// Chooses a connection's SETTINGS_INITIAL_WINDOW_SIZE, which also moves the windows of its open streams (RFC
// 9113 section 6.9.2). In a burst, narrow windows leave the waiting bytes with their sender.
//
// No window ever becomes 0, and the connection's window stays open. So a stream whose consumer reads always
// advances, in whatever order a server takes its streams.
class InitialWindow {
  public:
    static constexpr std::uint32_t kNarrow = 4096;

    struct Load {
        std::uint32_t held_streams = 0;  // under back-pressure
        bool memory_is_short = false;
        bool settings_acked = true;
    };

    bool narrow() const { return narrow_; }
    std::uint32_t size() const { return narrow_ ? kNarrow : kStreamWindow; }

    // Narrows the window when memory is short and many streams are paused. Widens it again a second after
    // that has ended. Returns true if size() has changed.
    bool update(Instant now, Load load) {
        const bool was_narrow = narrow_;
        if (load.memory_is_short && load.held_streams >= kHeldStreamsMin) {
            narrow_ = true;
            needed_at_ = now;
        } else if (load.settings_acked && now - needed_at_ >= kNarrowTimeMin) {
            narrow_ = false;
        }
        return narrow_ != was_narrow;
    }

    // Takes the result of stream.on_forwarded() as `wanted`, and returns the size that the stream may have.
    // While windows are narrow, a large message whose consumer keeps up may still grow its window. Only one
    // stream in each kGrowthPause may grow. Otherwise all streams of a burst would undo the narrowing.
    std::uint32_t allow(Instant now, const ReceiveWindow& stream, std::uint32_t wanted) {
        if (!narrow_) return wanted;
        if (stream.needed() >= kStreamWindow) wanted = std::max(wanted, 2 * kStreamWindow);
        if (wanted / 2 < stream.size() || now - grown_at_ < kGrowthPause) return stream.size();
        grown_at_ = now;
        return wanted;
    }

  private:
    // A connection with fewer paused streams holds little memory, so it keeps its full windows.
    static constexpr std::uint32_t kHeldStreamsMin = 8;

    // Windows stay narrow for at least this long, because peers treat frequent SETTINGS as an attack.
    static constexpr Duration kNarrowTimeMin = std::chrono::seconds(1);

    static constexpr Duration kGrowthPause = std::chrono::milliseconds(100);

    Instant grown_at_{};
    Instant needed_at_{};
    bool narrow_ = false;
};

}  // namespace outrider::http2
