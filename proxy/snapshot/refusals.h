// Paces a member's requests while the leader that it knows refuses them with 421. That leader hands over, or
// waits for its application, which may take a minute. So one request at a time probes it, and the others
// wait.
//
// Thread-safe, and without a clock. A race between threads costs at most one more refusal or one more wait.
#pragma once

#include <atomic>

#include "base/time.h"

namespace outrider::proxy {

class Refusals {
  public:
    static constexpr Duration kProbeAfter = std::chrono::milliseconds(50);
    // A probe's response may take long, so the other requests follow when no refusal has come for this time.
    static constexpr Duration kForgetAfter = std::chrono::milliseconds(200);

    // `planned`: the leader has said that a planned hand-over is in progress.
    void record(Instant now, bool planned) {
        planned_.store(planned);
        probe_at_.store(now + kProbeAfter);
        until_.store(now + kForgetAfter);
    }
    // The leader has changed, or has accepted a probe.
    void clear() { until_.store(Instant::min()); }

    bool recent(Instant now) const { return now < until_.load(); }
    bool planned(Instant now) const { return recent(now) && planned_.load(); }
    // Returns true once after each refusal: the caller's request is the probe.
    bool take_probe(Instant now) {
        Instant at = probe_at_.load();
        return now >= at && probe_at_.compare_exchange_strong(at, Instant::max());
    }

  private:
    std::atomic<Instant> until_{Instant::min()};
    std::atomic<Instant> probe_at_{Instant::max()};
    std::atomic<bool> planned_{false};
};

}  // namespace outrider::proxy
