// Decides whether a follower's application may serve a read (reads = "followers"). Pure.
//
// A follower's sidecar polls the leader's sidecar for its last position. An application at that position has
// every write acknowledged before the poll was sent. So staleness counts from the poll, on one clock.
//
// Invariant: a response at or after min_position(now) reflects every write acknowledged max_staleness before
// `now`.
#pragma once

#include <deque>
#include <optional>

#include "base/time.h"
#include "control/leadership/position.h"

namespace outrider::leadership {

class Freshness {
  public:
    // With 0, followers serve no reads.
    void configure(Duration max_staleness) { max_staleness_ = max_staleness; }

    // Records the leader's response to a poll sent at `asked`. Responses arrive in the order of their polls.
    void on_leader(Position last, Instant asked);
    // Records the local application's position, which may decrease after a restart.
    void on_applied(Position applied, Instant now);

    // Returns the lowest position that the response to a new read must report. Returns nothing if no sample
    // from the leader is recent enough, or the application recently reported a lower position.
    std::optional<Position> min_position(Instant now) const;
    // The highest position of which this sidecar knows.
    Position newest() const { return newest_; }

  private:
    struct Sample {
        Instant asked{};
        Position last;
    };
    Duration max_staleness_{};
    std::deque<Sample> samples_;  // of the last max_staleness
    Position newest_;
    Position applied_;
    Instant applied_at_{};
};

}  // namespace outrider::leadership
