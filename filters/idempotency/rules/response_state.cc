#include "filters/idempotency/rules/response_state.h"

namespace outrider::idempotency {

ResponseState next_response_state(ResponseState state, ResponseEvent event) {
    switch (event) {
        case ResponseEvent::kHead:
            if (state.phase == ResponsePhase::kAwaited) state.phase = ResponsePhase::kArriving;
            break;
        case ResponseEvent::kEnd:
            if (state.phase == ResponsePhase::kArriving) state.phase = ResponsePhase::kComplete;
            break;
        case ResponseEvent::kFailure:
            state.phase = ResponsePhase::kFailed;
            break;
        case ResponseEvent::kRolledBack:
            state.rolled_back = true;
            break;
    }
    return state;
}

ClientGets client_gets(ResponseState response, ClaimPhase claim, const DeliveryFacts& facts) {
    if (!facts.has_client || !response.has_ended()) return ClientGets::kNothing;
    // A client that has a part of a broken response gains nothing by waiting for the store.
    if (response.phase == ResponsePhase::kFailed && facts.streaming) return ClientGets::kFailure;
    if (claim != ClaimPhase::kDone) return ClientGets::kNothing;

    const bool failed = response.phase == ResponsePhase::kFailed || response.rolled_back;
    const bool mark_overrules = facts.mark_status && (failed || *facts.mark_status != facts.status);
    if (mark_overrules && !facts.streaming) return ClientGets::kResponseOfMark;
    return failed ? ClientGets::kFailure : ClientGets::kResponse;
}

WithoutClient step_without_client(ClaimState claim, bool body_complete) {
    if (claim.phase == ClaimPhase::kNew || claim.phase == ClaimPhase::kDone) return WithoutClient::kEnd;
    if (!claim.is_owner()) return WithoutClient::kAwaitStore;
    return body_complete ? WithoutClient::kContinue : WithoutClient::kAbortUpload;
}

}  // namespace outrider::idempotency
