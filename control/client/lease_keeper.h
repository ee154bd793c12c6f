// Decides when to renew a lease, and how long to trust it. Pure.
//
// The server counts the TTL from when it handles a request. The keeper counts from before the request was
// sent, so its expiry is never later than the server's, whatever the network delay. Clock rates may differ,
// so code that guards writes must subtract a margin of its own.
//
// Invariants
//   * expires() is the send time of the newest acknowledged grant or renewal, plus its TTL. Reordered
//     responses change nothing.
//   * A renewal is due a third of the TTL after the last acknowledged or in-flight one was sent. After a
//     failure it is due a ninth of the TTL later, but at least kRetryMin.
//   * kExpired and kGone are final: a late response does not revive the lease.
#pragma once

#include "base/time.h"

namespace outrider::client {

class LeaseKeeper {
  public:
    enum class State : std::uint8_t {
        kHeld,
        kExpired,  // no renewal acknowledged in time
        kGone,     // unknown to the server
    };
    static constexpr Duration kRetryMin = std::chrono::milliseconds(100);

    // `grant_sent` is when the request for the lease was sent. `ttl` is what the server granted.
    LeaseKeeper(Instant grant_sent, Duration ttl);

    // Marks the lease as expired if `now` has reached expires(), and returns the state.
    State observe(Instant now);

    Instant expires() const { return expires_; }
    Duration ttl() const { return ttl_; }

    // Returns when to send the next renewal, or Instant::max() once the lease is lost.
    Instant next_renewal() const;

    // Returns when to call observe() or to renew, whichever comes first.
    Instant next_action() const;

    // Postpones the next renewal, because one is now in flight.
    void renewal_sent(Instant now);

    // Takes the response to the renewal that was sent at `sent`. A `ttl` of zero means that the server no
    // longer has the lease.
    void renewal_acked(Instant sent, Duration ttl, Instant now);

    // Schedules an early retry after an error or a timeout.
    void renewal_failed(Instant now);

  private:
    Duration ttl_;
    Instant newest_sent_;  // newest acknowledged request
    Instant expires_;
    Instant renew_at_;
    State state_ = State::kHeld;
};

}  // namespace outrider::client
