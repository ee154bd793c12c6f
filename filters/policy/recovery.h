// Limits how fast waiting requests are let go when an endpoint is back after an outage. Pure, one for each worker and cluster.
//
// All at once they would overflow the accept queue of a small server (Python's default holds 5): the kernel drops what does not
// fit, the connections time out, and the endpoint looks dead again. So a few go first, and their answers let more go.
//
// Invariants:
//   * the limit starts at 1 and only grows
//   * it grows by one with an answer that took hardly longer than the quickest one: then nothing queues at the server, and the
//     limit doubles each round trip (slow start, RFC 5681 section 3.1)
//   * it grows by one when no answer has come for a while, so that one slow answer does not hold back everybody
//   * kLongest after the endpoint's return there is none: the quickest answer may have been of another kind (an error, say), and no measure for the others
#pragma once

#include <algorithm>
#include <cstddef>
#include <limits>
#include <optional>

#include "base/time.h"

namespace outrider::policy {

class Recovery {
  public:
    static constexpr Duration kPatience = std::chrono::milliseconds(100);
    static constexpr Duration kLongest = std::chrono::seconds(10);
    // Requests that go in one turn of the loop; a server accepts the ones before the next turn.
    static constexpr std::size_t kAtOnce = 2;

    bool active() const { return limit_ != 0; }
    void begin(Instant now) {
        limit_ = 1;
        back_since_.reset();
        quickest_ = Duration::max();
        grown_ = now;
    }
    void end() { limit_ = 0; }

    // `latency`: from the attempt's begin to the answer's head.
    void on_answer(Duration latency, Instant now) {
        if (!active()) return;
        quickest_ = std::min(quickest_, latency);
        if (latency <= quickest_ * 3 / 2) ++limit_;
        grown_ = now;
    }
    // New connections that may wait for their first answer; asked for when an endpoint is there. One that has answered was accepted, and takes requests freely.
    std::size_t limit(Instant now) {
        if (!back_since_) back_since_ = now;
        if (now - *back_since_ >= kLongest) return std::numeric_limits<std::size_t>::max();
        const Duration patience =
            quickest_ == Duration::max() ? kPatience : std::max(kPatience, 4 * quickest_);
        if (now - grown_ >= patience) {
            ++limit_;
            grown_ = now;
        }
        return limit_;
    }

  private:
    std::size_t limit_ = 0;  // 0: not recovering
    Duration quickest_ = Duration::max();
    std::optional<Instant> back_since_;
    Instant grown_{};  // or since an answer came
};

}  // namespace outrider::policy
