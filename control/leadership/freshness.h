// Whether an application that does not lead may answer a read: reads = "followers". Pure.
//
// A follower's sidecar asks the leader's for its last position, again and again. An application that has this position has all that was
// acknowledged before the question left. So its age is counted from the question, on one clock.
//
// Invariant: a response at needed(now) or after it has every write that was acknowledged max_staleness before `now`.
#pragma once

#include <deque>
#include <optional>

#include "base/time.h"
#include "control/leadership/position.h"

namespace outrider::leadership {

class Freshness {
  public:
    // 0: followers answer no reads.
    void configure(Duration max_staleness) { max_staleness_ = max_staleness; }

    // The leader answered a question that was sent at `asked`. Answers come in the order of their questions.
    void on_leader(Position last, Instant asked);
    // This sidecar's own application says how far it has come. After a restart that may be less than before.
    void on_applied(Position applied, Instant now);
    // The group has at least this position, as another member says.
    void on_heard(Position position);

    // The lowest position that the response to a new read must report. Nothing: no answer of the leader is recent enough, or the application has lately
    // reported less and need not be asked.
    std::optional<Position> needed(Instant now) const;
    // The application has all that this sidecar has heard of.
    bool caught_up() const { return applied_ >= newest_; }
    // The highest position of which this sidecar knows.
    Position newest() const { return newest_; }

  private:
    struct Answer {
        Instant asked{};
        Position last;
    };
    Duration max_staleness_{};
    std::deque<Answer> answers_;  // of the last max_staleness
    Position newest_;
    Position applied_;
    Instant applied_at_{};
};

}  // namespace outrider::leadership
