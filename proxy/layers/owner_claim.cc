#include "proxy/layers/owner_claim.h"

#include <utility>

#include "base/check.h"

namespace outrider::proxy {

void OwnerClaim::hold(const idempotency::Owner& owner) {
    state_ = State::kHeld;
    owner_ = owner;
}

bool OwnerClaim::prepare_to_send(SendTime when) {
    when_ = when;
    // Only progress restarts the time. Attempts that keep failing to connect make none.
    if (when != SendTime::kLater) loop_.cancel(release_timer_);
    advance();
    return state_ == State::kHeld;
}

void OwnerClaim::settle(idempotency::Report report) {
    loop_.cancel(release_timer_);
    if (state_ == State::kHeld) {
        state_ = State::kNone;
        store_.settle(listener_, request_.key, owner_, std::move(report));
        return;
    }

    require(std::holds_alternative<idempotency::Released>(report), "a request is sent only with its claim");
    settling_ = true;
    advance();
}

// Takes the next step, unless the store is still at work.
void OwnerClaim::advance() {
    if (state_ == State::kHeld) {
        if (settling_) {
            release();
        } else if (when_ != SendTime::kNow && !release_timer_.scheduled()) {
            loop_.schedule(release_timer_, kUnsentHoldMax);
        }
    } else if (state_ == State::kReleased) {
        if (settling_) {
            state_ = State::kNone;
            loop_.schedule(report_timer_, Duration(0));
        } else if (when_ != SendTime::kLater) {
            state_ = State::kClaiming;
            idempotency::IdempotencyPolicy impatient = policy_;
            impatient.in_flight = InFlightPolicy::kConflict;
            store_.arrive(*this, request_, impatient, loop_.now());
        }
    }
}

void OwnerClaim::release() {
    state_ = State::kReleasing;
    when_ = SendTime::kLater;
    store_.settle(*this, request_.key, owner_, idempotency::Released{});
}

void OwnerClaim::on_settled(idempotency::Settled, bool durable) {
    state_ = State::kReleased;
    release_is_durable_ = durable;
    advance();
}

void OwnerClaim::on_claim_result(const idempotency::ClaimResult& result) {
    if (const auto* const granted = std::get_if<idempotency::Forward>(&result)) {
        hold(granted->owner);
    } else {
        state_ = settling_ ? State::kReleased : State::kNone;
    }
    advance();
    if (!settling_) listener_.on_second_claim(result);
}

}  // namespace outrider::proxy
