#include "filters/idempotency/rules/claim_state.h"

namespace outrider::idempotency {

ClaimTransition next_claim_state(ClaimState state, ClaimEvent event) {
    using enum ClaimPhase;
    using enum ClaimEvent;
    using enum ClaimEffect;
    const bool new_plan =
        state.is_owner() && (event == kSendLater || event == kSendSoon || event == kSendNow);
    if (new_plan && !state.displaced) state.plan = event;

    const auto go = [&state](ClaimPhase phase, ClaimEffect effect = ClaimEffect::kNone) {
        return ClaimTransition{{phase, state.plan, state.displaced}, effect};
    };
    // A request that has not been sent yet may hold its claim only for a limited time (claim_state.h). Extend
    // that time only while the request is the next one to be sent (kSendSoon). If the time were always
    // extended, a request whose attempts keep failing to connect could hold its claim indefinitely.
    const ClaimEffect hold = state.plan == kSendSoon ? kExtendHold : kLimitHold;
    const ClaimTransition with_claim = go(kHeld, state.plan == kSendNow ? kNone : hold);
    const ClaimTransition without_claim =
        state.plan == kSendLater ? go(kReleased) : go(kReclaiming, kClaimAgain);

    switch (state.phase) {
        case kNew:
        case kDone:
            if (event == kAsk) return {{kClaiming, kSendNow, state.displaced}, kClaim};
            if (event == kEnd) return go(kDone);
            break;
        case kClaiming:
            if (event == kClientLeft) return go(kAbandoning, kCancelClaim);
            [[fallthrough]];
        case kAbandoning:
            if (event == kGranted) return go(kHeld);
            if (event == kRefused) return go(kDone);
            break;
        case kHeld:
            if (new_plan) return with_claim;
            if (event == kHoldExpired && state.is_waiting()) return {{kReleasing, kSendLater}, kSettle};
            if (event == kReport) return go(kReporting, kSettle);
            if (event == kEnd) return go(kDone);
            break;
        case kReleasing:
            if (event == kSettled) return without_claim;
            if (event == kReport) return go(kReporting);
            break;
        case kReleased:
            if (new_plan) return without_claim;
            if (event == kReport) return go(kReporting, kConfirmRelease);
            break;
        case kReclaiming:
            if (event == kGranted) return with_claim;
            if (event == kRefused) return go(kDone);
            if (event == kDisplaced) return {{.phase = kClaiming, .displaced = true}, kClaim};
            if (event == kReport) return go(kWithdrawing);
            break;
        case kWithdrawing:
            if (event == kGranted) return go(kReporting, kSettle);
            if (event == kRefused) return go(kReporting, kConfirmRelease);
            break;
        case kReporting:
            if (event == kSettled) return go(kDone);
            break;
    }
    return {state};
}

}  // namespace outrider::idempotency
