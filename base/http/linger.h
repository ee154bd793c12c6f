// Implements lingering close: decides how long a server keeps reading and discarding input after its last
// response. Pure: time is an argument.
//
// Many clients read the response only after they have sent the whole request. A reset before then makes their
// write fail, and the response is lost (RFC 9112 section 9.6). HTTP/1.1 lingers before it closes the
// connection, and HTTP/2 before it resets the stream.
//
// Invariant: deadline() is between kMin and kMax after the start.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

#include "base/time.h"

namespace outrider::http {

class Linger {
  public:
    static constexpr Duration kMin = std::chrono::seconds(2);

    // A client that has sent more input may then be silent for this long.
    static constexpr Duration kSilenceMax = std::chrono::seconds(5);

    static constexpr Duration kMax = std::chrono::seconds(30);

    // Starts the wait at `now`.
    explicit Linger(Instant now = {}) : began_(now), silent_at_(now + kMin) {}

    Instant began() const { return began_; }

    // Records that the server has discarded `bytes` more bytes.
    void on_input(Instant now, std::uint64_t bytes) {
        if (bytes == 0) return;
        bytes_ += bytes;
        silent_at_ = now + kSilenceMax;
    }

    // Returns when the server stops waiting. The client earns one second beyond kMin for every `rate_min`
    // bytes that it sends. If `rate_min` is 0, only silence and kMax end the wait.
    Instant deadline(std::uint64_t rate_min) const {
        Duration allowed = kMax;
        if (rate_min != 0 && bytes_ / rate_min < static_cast<std::uint64_t>(kMax / std::chrono::seconds(1)))
            allowed = std::min<Duration>(kMax, kMin + std::chrono::seconds(bytes_ / rate_min));
        return std::min(silent_at_, began_ + allowed);
    }

  private:
    Instant began_;
    Instant silent_at_;
    std::uint64_t bytes_ = 0;
};

}  // namespace outrider::http
