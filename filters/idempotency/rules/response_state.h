// The state machine for the response to the owner of an idempotency key, and the rules for what the owner's
// client gets. claim_state.h has the state of the key, which advances independently: the store may record
// the outcome before or after the response ends.
//
//   awaited --head--> arriving --end--> complete
//      |                 |
//      +-----failure-----+--> failed
//
// Invariants:
//   * client_gets() completes a response only after the store has recorded the outcome, and never if its
//     transaction was rolled back.
//   * Once a response streams to the client, no other response takes its place.
#pragma once

#include <cstdint>
#include <optional>

#include "filters/idempotency/rules/claim_state.h"

namespace outrider::idempotency {

// ResponseState relies on this order.
enum class ResponsePhase : std::uint8_t { kAwaited, kArriving, kComplete, kFailed };

enum class ResponseEvent : std::uint8_t {
    kHead,
    kEnd,
    kFailure,
    kRolledBack,  // the store says so, in any phase
};

struct ResponseState {
    ResponsePhase phase = ResponsePhase::kAwaited;
    bool rolled_back = false;

    bool has_ended() const { return phase >= ResponsePhase::kComplete; }

    // A response that will be stored is buffered anyway, so it ignores backpressure. Otherwise a slow client
    // would keep the key in flight.
    bool takes_backpressure(bool too_large) const {
        return phase == ResponsePhase::kAwaited || (phase == ResponsePhase::kArriving && too_large);
    }
};

// A failure applies in every phase. Any other event without an arrow leaves the phase unchanged.
ResponseState next_response_state(ResponseState state, ResponseEvent event);

struct DeliveryFacts {
    bool has_client = true;
    bool streaming = false;  // the client has a part already
    int status = 0;          // 0 without a response

    // Holds the status of the response that the handler passed to outrider.mark(), if it did.
    std::optional<int> mark_status{};
};

enum class ClientGets : std::uint8_t { kNothing, kResponse, kResponseOfMark, kFailure };

// Returns what the client gets now. Ask again after the response has ended, and after the claim is settled.
ClientGets client_gets(ResponseState response, ClaimPhase claim, const DeliveryFacts& facts);

enum class WithoutClient : std::uint8_t {
    kEnd,          // the store needs nothing more
    kAwaitStore,   // for a claim or a report
    kContinue,     // until the response ends
    kAbortUpload,  // and report that
};

// Returns how a request goes on when its client has left.
WithoutClient step_without_client(ClaimState claim, bool body_complete);

}  // namespace outrider::idempotency
