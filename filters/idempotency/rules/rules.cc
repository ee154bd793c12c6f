#include "filters/idempotency/rules/rules.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace outrider::idempotency {
namespace {

// Returns the effective phase at `now`, whether or not lapse() was called.
KeyPhase phase_at(const KeyState& key, Instant now) {
    if (key.phase == KeyPhase::kAbsent || key.expired(now)) return KeyPhase::kAbsent;
    return key.lease_passed(now) ? KeyPhase::kUnknown : key.phase;
}

// Expects a key whose phase_at() is kUnknown.
UnknownReason why_unknown(const KeyState& key) {
    return key.phase == KeyPhase::kInFlight ? UnknownReason::kLeasePassed : key.why;
}

bool same_request(const KeyState& key, const KeyedRequest& request) {
    return key.fingerprint == request.fingerprint && (!key.operation || *key.operation == request.operation);
}

ClaimResult evaluate_in_flight(const Arrival& arrival, const IdempotencyPolicy& policy) {
    if (policy.in_flight == InFlightPolicy::kConflict) return Conflict{ConflictReason::kInFlight, 0};
    const Instant until = arrival.arrived + policy.wait_timeout;
    if (arrival.now >= until) return Conflict{ConflictReason::kWaitedTooLong, 0};
    return Wait{until};
}

// Returns the result for a key that will not be claimed.
ClaimResult evaluate(const KeyState& key, KeyPhase phase, const Arrival& arrival,
                     const IdempotencyPolicy& policy) {
    if (!same_request(key, arrival.request)) return Mismatch{};
    if (phase == KeyPhase::kInFlight) return evaluate_in_flight(arrival, policy);
    if (phase == KeyPhase::kUnknown) {
        return OutcomeUnknown{why_unknown(key), key.expires};
    }
    if (key.response == nullptr) return Conflict{ConflictReason::kDoneNotReplayable, key.status};
    return Replay{key.status, key.response};
}

// Only the owner of the present generation may change a key, and only while its outcome is open.
bool may_settle(const KeyState& key, const Owner& owner, Instant now) {
    const KeyPhase phase = phase_at(key, now);
    return (phase == KeyPhase::kInFlight || phase == KeyPhase::kUnknown) && key.owner == owner;
}

}  // namespace

bool would_forward(const KeyState& key, const Arrival& arrival, const IdempotencyPolicy& policy) {
    const KeyPhase phase = phase_at(key, arrival.now);
    if (phase == KeyPhase::kAbsent) return true;
    return phase == KeyPhase::kUnknown && policy.on_unknown == OnUnknown::kReexecute &&
           same_request(key, arrival.request);
}

ArrivalStep arrive(KeyState& key, const Arrival& arrival, const IdempotencyPolicy& policy, Generation next) {
    const KeyPhase phase = phase_at(key, arrival.now);
    if (!would_forward(key, arrival, policy)) {
        return {Write::kNothing, evaluate(key, phase, arrival, policy)};
    }
    require(next > key.owner.generation, "a claim's generation must exceed all earlier ones");
    const bool reexecution = phase == KeyPhase::kUnknown;
    key = KeyState{.phase = KeyPhase::kInFlight,
                   .why = reexecution ? why_unknown(key) : UnknownReason{},
                   .reexecution = reexecution,
                   .rejected = false,
                   .status = 0,
                   .fingerprint = arrival.request.fingerprint,
                   .operation = arrival.request.operation,
                   .owner = {arrival.token, next},
                   .claimed = arrival.now,
                   .lease_end = arrival.now + policy.lease,
                   .expires = arrival.now + std::max(policy.window, policy.lease),
                   .response = nullptr};
    return {Write::kState, Forward{key.owner, key.lease_end, reexecution}};
}

ClaimResult result_for_held_operation(const KeyState& holder, const Arrival& arrival,
                                      const IdempotencyPolicy& policy) {
    if (phase_at(holder, arrival.now) == KeyPhase::kInFlight) return evaluate_in_flight(arrival, policy);
    return OtherCredentials{};
}

ClaimResult result_without_store(OnStoreError policy) {
    if (policy == OnStoreError::kForward) return Unprotected{};
    return StoreFailed{};
}

OwnerStep completed(KeyState& key, const Owner& owner, Completion completion, Instant now) {
    if (!may_settle(key, owner, now)) return {};
    key.phase = KeyPhase::kDone;
    key.status = completion.status;
    // The execution before a re-execution may have taken effect.
    key.rejected = completion.rejected && !key.reexecution;
    key.response = std::move(completion.response);
    const bool stored = key.response != nullptr;
    return {Write::kState, stored ? Settled::kRecorded : Settled::kRecordedWithoutResponse, true};
}

OwnerStep released(KeyState& key, const Owner& owner, Instant now) {
    if (!may_settle(key, owner, now)) return {};
    if (key.reexecution) {
        // The outcome of the earlier execution stays unknown. The log's in-flight record says the same.
        key.phase = KeyPhase::kUnknown;
        return {Write::kNothing, Settled::kReleased, true};
    }
    key = KeyState{};
    return {Write::kReleased, Settled::kReleased, true};
}

OwnerStep aborted(KeyState& key, const Owner& owner, Instant now) {
    if (!may_settle(key, owner, now)) return {};
    key.phase = KeyPhase::kUnknown;
    key.why = UnknownReason::kAborted;
    return {Write::kState, Settled::kUnknown, true};
}

bool lapse(KeyState& key, Instant now) {
    if (!key.lease_passed(now)) return false;
    key.phase = KeyPhase::kUnknown;
    key.why = UnknownReason::kLeasePassed;
    return true;
}

Forgotten forget(KeyState& key, Instant now) {
    const KeyPhase phase = phase_at(key, now);
    if (phase == KeyPhase::kInFlight) return Forgotten::kInFlight;
    if (phase == KeyPhase::kAbsent) return Forgotten::kAbsent;
    key = KeyState{};
    return Forgotten::kForgotten;
}

}  // namespace outrider::idempotency
