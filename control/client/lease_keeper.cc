#include "control/client/lease_keeper.h"

#include <algorithm>

namespace outrider::client {

LeaseKeeper::LeaseKeeper(Instant grant_sent, Duration ttl)
    : ttl_(ttl), newest_sent_(grant_sent), expires_(grant_sent + ttl), renew_at_(grant_sent + ttl / 3) {}

LeaseKeeper::State LeaseKeeper::observe(Instant now) {
    if (state_ == State::kHeld && now >= expires_) state_ = State::kExpired;
    return state_;
}

Instant LeaseKeeper::next_renewal() const {
    return state_ == State::kHeld ? renew_at_ : Instant::max();
}

Instant LeaseKeeper::next_action() const {
    // For a lost lease, return a time in the past. The owner's timer then fires immediately, so the owner
    // cannot miss the loss.
    return state_ == State::kHeld ? std::min(renew_at_, expires_) : newest_sent_;
}

void LeaseKeeper::renewal_sent(Instant now) {
    renew_at_ = now + ttl_ / 3;
}

void LeaseKeeper::renewal_acked(Instant sent, Duration ttl, Instant now) {
    if (observe(now) != State::kHeld) return;
    if (ttl <= Duration(0)) {
        state_ = State::kGone;
        return;
    }

    if (sent < newest_sent_) return;
    newest_sent_ = sent;
    ttl_ = ttl;
    expires_ = sent + ttl;
    renew_at_ = std::max(sent + ttl / 3, now + std::min(ttl / 9, kRetryMin));
}

void LeaseKeeper::renewal_failed(Instant now) {
    renew_at_ = now + std::max(ttl_ / 9, kRetryMin);
}

}  // namespace outrider::client
