// Decides which Health a sidecar's report carries, so that a flapping alert cannot flood the quorum. It never
// delays the report itself, so a vote is sent at once. Pure.
//
// Invariants:
//   * After a write that carried new alerts or a new state of the application, both stay for kReportEvery.
//   * `leads` is never held back.
//   * Alerts in which only numbers change are renewed after 5 s, 10 s, 20 s and so on. Numbers that have
//     not changed for kSettled are renewed, too.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

class HealthPacer {
  public:
    static constexpr Duration kSettled = 60s;

    // Takes the sidecar's present health, and keeps its worst kLinesMax alerts.
    void observe(Instant now, Health health);

    // Returns the health for a write that is sent now. Do not call this while a write is in flight.
    const Health& choose(Instant now);

    // Call this when a write has ended. `confirmed` says whether the quorum responded.
    void on_written(Instant now, bool confirmed);

  private:
    Health present_;
    Health chosen_;

    // The time at which the alerts in present_ last changed.
    Instant changed_at_{};

    // The alerts and the application's state in chosen_ stay until this time.
    Instant not_before_{};

    // Alerts that differ only in their numbers wait until this time. Each such wait doubles the next one.
    Instant numbers_at_{};
    Duration numbers_wait_ = kReportEvery;

    // True until the quorum has confirmed a write of chosen_.
    bool unconfirmed_ = false;
};

}  // namespace outrider::rollout
