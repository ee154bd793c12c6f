#include "filters/idempotency/rules/rules.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace outrider::idempotency {
namespace {

// The id of a content-based key already covers its user.
bool same_request(const KeyState& key, const KeyedRequest& request) {
    return key.fingerprint == request.fingerprint && (request.end_user || key.operation == request.operation);
}

bool digests_differ(std::uint64_t stored, std::uint64_t sent) {
    return stored != 0 && sent != 0 && stored != sent;
}

// Returns the request's digests by the table of headers that the key was stored with. A later release's table
// is unknown, and the nearest one errs on the side of a refusal.
HeaderDigests digests_for(const KeyState& key, const KeyedRequest& request) {
    if (key.facts.field_table <
        std::min<std::size_t>(request.facts.field_table, request.earlier_digests.size()))
        return request.earlier_digests[key.facts.field_table];
    return {.sender = request.facts.sender, .headers = request.facts.headers};
}

bool has_other_sender(const KeyState& key, const KeyedRequest& request) {
    return digests_differ(key.facts.sender, digests_for(key, request).sender) ||
           digests_differ(key.facts.rare().cookies, request.facts.rare().cookies);
}

OtherCredentials other_sender_of(const KeyState& key, const KeyedRequest& request) {
    if (key.facts.field_table != request.facts.field_table) return {.holder = request.key};
    return {.holder = request.key, .sender_fields = key.facts.sender_fields};
}

// Returns true if `request` differs from the rejected request of `key`.
bool is_correction(const KeyState& key, const KeyedRequest& request) {
    return !same_request(key, request) || has_other_sender(key, request) ||
           digests_differ(key.facts.headers, digests_for(key, request).headers);
}

Mismatch mismatch_of(const KeyState& key, const KeyedRequest& request) {
    Mismatch mismatch{.moved_to = key.facts.rare().moved_to};
    const std::optional<Digest>& head = key.facts.rare().upload_head;
    if (head && key.fingerprint != request.fingerprint)
        mismatch.upload = {.head = *head, .fingerprint = key.fingerprint};
    return mismatch;
}

// A committed mark tells the outcome, so its key needs no review.
Review review_of(const KeyState& key) {
    if (key.phase != KeyPhase::kDone || key.mark == Mark::kCommitted) return Review::kNone;
    return key.facts.review == Review::kNone && key.status >= 500 ? Review::kOnRetry : key.facts.review;
}

std::optional<Blockage> blockage_of(const KeyState& key, Instant now) {
    const RareFacts& rare = key.facts.rare();
    if (rare.lookup == 0 || key.mark != Mark::kNone) return std::nullopt;
    const bool is_open_error = key.status >= 500 && review_of(key) != Review::kDone;
    if (phase_at(key, now) != KeyPhase::kUnknown && !is_open_error) return std::nullopt;
    const Instant ended = rare.ended_after != Duration(0) ? key.claimed + rare.ended_after : key.lease_end;
    return Blockage{.version = {.owner = key.owner, .status = key.status},
                    .age = now - ended,
                    .lookup = rare.lookup,
                    .error_repeats = rare.error_repeats};
}

bool is_taken_over(const KeyState& key, const IdempotencyPolicy& policy, Instant now) {
    const std::optional<Blockage> blockage = policy.takes_over ? blockage_of(key, now) : std::nullopt;
    return blockage && blockage->version == policy.takes_over;
}

bool is_success(const KeyState& key) {
    return key.status / 100 == 2 && !key.rejected && key.facts.review == Review::kNone;
}

// Notes that the attempt has ended, and has left it open whether the request took effect.
void note_doubt(KeyState& key, Instant now, std::string recorded) {
    if (key.facts.rare().lookup == 0 && recorded.empty()) return;
    RareFacts rare = key.facts.rare();
    // The store keeps whole microseconds, and the end must never look earlier than it was.
    constexpr std::chrono::microseconds kStep(1);
    if (rare.lookup != 0) rare.ended_after = (std::max(now - key.claimed, Duration(0)) / kStep + 1) * kStep;
    if (!recorded.empty()) rare.recorded = std::move(recorded);
    key.facts.set_rare(std::move(rare));
}

void end_doubt(KeyState& key) {
    if (key.facts.rare().lookup == 0 && key.facts.rare().recorded.empty()) return;
    RareFacts rare = key.facts.rare();
    rare.lookup = 0;
    rare.ended_after = {};
    rare.error_repeats = 0;
    rare.recorded.clear();
    key.facts.set_rare(std::move(rare));
}

// Returns Wait or Conflict for a duplicate. The wait ends no later than `wake_at`. At that time, the
// duplicate's result changes even if the key's owner (the request that claimed it) has reported nothing.
ClaimResult evaluate_in_flight(const ClaimRequest& claim_request, const IdempotencyPolicy& policy,
                               Instant wake_at = Instant::max()) {
    if (policy.in_flight == InFlightPolicy::kConflict) return Conflict{ConflictReason::kInFlight};
    const Instant until = claim_request.arrived + policy.wait_timeout;
    if (claim_request.now >= until) return Conflict{ConflictReason::kWaitedTooLong};
    return Wait{std::min(until, wake_at)};
}

// Returns the result for a key that will not be claimed.
ClaimResult evaluate(const KeyState& key, KeyPhase phase, const ClaimRequest& claim_request,
                     const IdempotencyPolicy& policy) {
    if (!same_request(key, claim_request.request)) return mismatch_of(key, claim_request.request);
    if (phase == KeyPhase::kInFlight) return evaluate_in_flight(claim_request, policy);
    if (has_other_sender(key, claim_request.request)) return other_sender_of(key, claim_request.request);
    if (phase == KeyPhase::kUnknown) {
        // The request is executed again only after the earlier attempt has ended.
        if (policy.on_lost_owner == OnLostOwner::kReexecute)
            return evaluate_in_flight(claim_request, policy, key.attempt_end);
        return OutcomeUnknown{.why = why_unknown(key),
                              .until = key.expires,
                              .owner_may_report = !key.reported && claim_request.now < key.attempt_end,
                              .blockage = blockage_of(key, claim_request.now)};
    }
    if (key.response != nullptr) {
        return Replay{.status = key.status,
                      .response = key.response,
                      .moved_to = key.facts.rare().moved_to,
                      .blockage = blockage_of(key, claim_request.now)};
    }
    return Conflict{
        .why = ConflictReason::kDoneNotReplayable,
        .status = key.status,
        .owner_may_report = key.phase == KeyPhase::kInFlight && claim_request.now < key.attempt_end,
        .blockage = blockage_of(key, claim_request.now)};
}

bool owns(const KeyState& key, const Owner& owner, Instant now) {
    return key.phase != KeyPhase::kAbsent && !key.expired(now) && key.owner == owner;
}

// Only the owner of the current generation may change a key, and only while the key is in flight or its
// outcome is unknown.
bool may_settle(const KeyState& key, const Owner& owner, Instant now) {
    return owns(key, owner, now) && key.phase != KeyPhase::kDone;
}

void make_done(KeyState& key, Completion completion) {
    key.phase = KeyPhase::kDone;
    key.status = completion.status;
    key.rejected = completion.rejected;
    key.response = std::move(completion.response);
    key.ttl_from_response = false;
    key.expires = key.ttl_end;
    if (completion.grpc_server_error) key.facts.review = Review::kOnRetry;
    key.facts.redirects_to_result = completion.redirect.to_result;
    if (completion.redirect.moved_to != 0) {
        RareFacts rare = key.facts.rare();
        rare.moved_to = completion.redirect.moved_to;
        key.facts.set_rare(std::move(rare));
    }
}

// The result is never 0, which in a fact means that the event has not happened.
std::chrono::milliseconds time_since_claim(const KeyState& key, Instant now) {
    return std::max(std::chrono::floor<std::chrono::milliseconds>(now - key.claimed),
                    std::chrono::milliseconds(1));
}

Settled recorded_as(const std::shared_ptr<const StoredResponse>& response) {
    return response != nullptr ? Settled::kRecorded : Settled::kRecordedWithoutResponse;
}

OwnerStep record_response(KeyState& key, Completion completion, Instant now) {
    // A rejection normally means that the request had no effect. After a re-execution, that is uncertain,
    // because the earlier execution may have had an effect. If the key is marked, or an operator has resolved
    // it as executed, the request did have an effect. In those cases, do not record a rejection.
    if (key.reexecution || is_marked(key.mark) || key.phase == KeyPhase::kDone) completion.rejected = false;

    if (key.ttl_from_response && now < key.attempt_end) {
        key.ttl_end -= key.attempt_end - now;
        key.attempt_end = now;
    }

    if (completion.is_server_error()) {
        note_doubt(key, now, std::move(completion.recorded));
    } else {
        end_doubt(key);
    }
    key.facts.responded_after = time_since_claim(key, now);
    make_done(key, std::move(completion));
    return {.write = Write::kState, .settled = recorded_as(key.response), .wake = true};
}

OwnerStep make_unknown(KeyState& key, UnknownReason why, Settled settled) {
    key.phase = KeyPhase::kUnknown;
    key.why = why;
    key.reported = true;
    return {.write = Write::kState, .settled = settled, .wake = true};
}

OwnerStep make_absent(KeyState& key) {
    key = KeyState{};
    return {.write = Write::kReleased, .settled = Settled::kReleased, .wake = true};
}

// Returns true if the key of an exactly-once route stores the owner's response.
bool takes_response(const KeyState& key, const Completion& completion) {
    // The replay of a 5xx would hide a commit.
    if (completion.status >= 500) return false;
    if (key.phase == KeyPhase::kDone) return key.status == 0;

    // The response of a mark stays if the owner's is missing, or is an error with another status.
    const bool agrees = completion.status < 400 || completion.status == key.status;
    if (key.status != 0) return completion.response != nullptr && agrees;
    if (completion.succeeded()) return is_marked(key.mark);

    // Without a mark, a 409 means that the handler has lost a race that its retry can win.
    return is_marked(key.mark) ? key.mark == Mark::kCommitted : completion.status != 409;
}

// Applies any report to the key of an exactly-once route. `completion` is null unless a response arrived.
OwnerStep report_with_mark(KeyState& key, const Owner& owner, const Completion* completion, Instant now) {
    if (!owns(key, owner, now)) return {};
    if (completion != nullptr && takes_response(key, *completion)) {
        OwnerStep step = record_response(key, *completion, now);
        if (key.mark == Mark::kEarly) step.settled = Settled::kEarlyMark;
        return step;
    }

    if (key.phase == KeyPhase::kDone || key.mark == Mark::kCommitted) {
        if (completion == nullptr && !is_marked(key.mark)) return {};
        const bool is_error =
            completion == nullptr || (completion->status >= 400 && completion->status != key.status);
        const bool mark_responds = is_error && key.mark == Mark::kCommitted && key.response != nullptr;
        const Write write = key.phase == KeyPhase::kDone ? Write::kNothing : Write::kState;
        key.phase = KeyPhase::kDone;
        return {.write = write,
                .settled = recorded_as(key.response),
                .wake = true,
                .mark_responds = mark_responds};
    }

    // The handler may have committed the mark alone, for example before it returned a 503.
    if (is_marked(key.mark)) return make_unknown(key, UnknownReason::kEarlyMark, Settled::kEarlyMark);

    // The key must not be freed, because the handler may have committed its work in another transaction.
    if (completion != nullptr && completion->succeeded()) {
        return make_unknown(key, UnknownReason::kUnmarked,
                            key.mark == Mark::kRolledBack ? Settled::kRolledBack : Settled::kUnmarked);
    }
    return key.phase == KeyPhase::kUnknown ? OwnerStep{.settled = Settled::kUnknown} : make_absent(key);
}

}  // namespace

std::string_view state_name(KeyPhase phase) {
    switch (phase) {
        case KeyPhase::kAbsent:
            return "absent";
        case KeyPhase::kInFlight:
            return "in_flight";
        case KeyPhase::kDone:
            return "done";
        case KeyPhase::kUnknown:
            return "unknown";
    }
    return "";
}

std::optional<KeyPhase> parse_state(std::string_view name) {
    for (const KeyPhase phase : {KeyPhase::kInFlight, KeyPhase::kDone, KeyPhase::kUnknown}) {
        if (state_name(phase) == name) return phase;
    }
    return std::nullopt;
}

KeyPhase phase_at(const KeyState& key, Instant now) {
    if (key.phase == KeyPhase::kAbsent || key.expired(now)) return KeyPhase::kAbsent;
    if (key.phase == KeyPhase::kDone || (key.phase == KeyPhase::kInFlight && !key.lease_passed(now)))
        return key.phase;
    if (key.mark == Mark::kCommitted) return KeyPhase::kDone;
    const bool awaits_mark = key.mark != Mark::kNone && !is_marked(key.mark);
    return awaits_mark && key.phase == KeyPhase::kInFlight ? KeyPhase::kAbsent : KeyPhase::kUnknown;
}

UnknownReason why_unknown(const KeyState& key) {
    if (key.phase != KeyPhase::kInFlight) return key.why;
    return is_marked(key.mark) ? UnknownReason::kEarlyMark : UnknownReason::kLeasePassed;
}

bool needs_review(const KeyState& key) {
    return review_of(key) == Review::kNeeded;
}

bool note_blocked_retry(KeyState& key) {
    if (review_of(key) != Review::kOnRetry) return false;
    key.facts.review = Review::kNeeded;
    return true;
}

bool learn_from_retry(KeyState& key, const ClaimRequest& retry) {
    const KeyedRequest& request = retry.request;
    const bool gains_values = key.facts.rare().recorded.empty() && !request.recorded.empty();
    const bool ends_trial = key.facts.rare().trial && !request.facts.rare().trial;
    if (!gains_values && !ends_trial) return false;

    // A write to a claim that awaits its mark would make that mark fail.
    const bool may_be_marked = key.mark != Mark::kNone && key.phase == KeyPhase::kInFlight;
    const bool is_open = phase_at(key, retry.now) == KeyPhase::kUnknown || needs_review(key);
    if (!is_open || may_be_marked || !same_request(key, request) || has_other_sender(key, request))
        return false;
    RareFacts rare = key.facts.rare();
    if (gains_values) rare.recorded = request.recorded;
    if (ends_trial) rare.trial = false;
    key.facts.set_rare(std::move(rare));
    return true;
}

bool is_replaceable(const KeyState& key) {
    return (key.facts.rare().lookup != 0 || key.facts.rare().trial) && !is_success(key);
}

bool is_stale(const KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy) {
    if (!claim_request.request.end_user || claim_request.request.saw_in_flight) return false;
    if (phase_at(key, claim_request.now) == KeyPhase::kInFlight) return false;
    // A key whose response was evicted is stale too. Several anonymous users can look like one user, and only
    // the stored response records which of them sent the first request
    // (filters/idempotency/content_copies.h). Without that response, this request may be from any of them, so
    // it must be executed.
    return key.invalidated || key.response_evicted ||
           std::max(claim_request.now - key.claimed, Duration(0)) >= policy.stale_after;
}

bool would_forward(const KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy) {
    const KeyPhase phase = phase_at(key, claim_request.now);
    if (phase == KeyPhase::kAbsent) return true;
    if (phase == KeyPhase::kInFlight) return false;
    if (policy.replaces_trial && key.facts.rare().trial && !is_success(key)) return true;
    if (key.rejected) return is_correction(key, claim_request.request);
    if (!same_request(key, claim_request.request) || has_other_sender(key, claim_request.request))
        return false;
    if (is_taken_over(key, policy, claim_request.now)) return true;
    if (phase != KeyPhase::kUnknown) return false;
    return policy.on_lost_owner == OnLostOwner::kDeduplicated ||
           (policy.on_lost_owner == OnLostOwner::kReexecute && claim_request.now >= key.attempt_end);
}

ClaimRequestStep claim(KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy,
                       Generation next) {
    const KeyPhase phase = phase_at(key, claim_request.now);
    if (!would_forward(key, claim_request, policy)) {
        return {Write::kNothing, evaluate(key, phase, claim_request, policy)};
    }

    require(next > key.owner.generation, "a claim's generation must exceed all earlier ones");
    const bool reexecution = phase == KeyPhase::kUnknown || is_taken_over(key, policy, claim_request.now);
    const Instant attempt_end = claim_request.now + policy.attempt;
    const Instant ttl_start = policy.ttl_from_response ? attempt_end : claim_request.now;
    const Instant ttl_end = std::max(ttl_start + policy.ttl, attempt_end);
    const bool ends_with_attempt = policy.on_lost_owner == OnLostOwner::kRelease || policy.ttl_from_response;

    key = KeyState{.phase = KeyPhase::kInFlight,
                   .why = phase == KeyPhase::kUnknown ? why_unknown(key) : UnknownReason{},
                   .reexecution = reexecution,
                   .overlaps = policy.on_lost_owner == OnLostOwner::kDeduplicated,
                   .reported = false,
                   .rejected = false,
                   .of_end_user = claim_request.request.end_user.has_value(),
                   .ttl_from_response = policy.ttl_from_response,
                   .mark = policy.on_lost_owner == OnLostOwner::kExactlyOnce ? Mark::kAwaited : Mark::kNone,
                   .status = 0,
                   .fingerprint = claim_request.request.fingerprint,
                   .operation = claim_request.request.end_user.value_or(claim_request.request.operation),
                   .owner = {claim_request.token, next},
                   .claimed = claim_request.now,
                   .lease_end = std::min(claim_request.now + policy.lease, attempt_end),
                   .attempt_end = attempt_end,
                   .expires = ends_with_attempt ? attempt_end : ttl_end,
                   .ttl_end = ttl_end,
                   .label = PackedLabel(claim_request.request.label),
                   .facts = claim_request.request.facts,
                   .response = nullptr};
    return {.write = Write::kState,
            .result = Forward{.owner = key.owner, .attempt_end = attempt_end, .reexecution = reexecution}};
}

ClaimResult result_for_held_slot(const Digest& holder_id, const KeyState& holder,
                                 const ClaimRequest& claim_request, const IdempotencyPolicy& policy) {
    if (phase_at(holder, claim_request.now) == KeyPhase::kInFlight)
        return evaluate_in_flight(claim_request, policy);
    return OtherCredentials{holder_id};
}

bool renewed(KeyState& key, const Owner& owner, Duration lease, Instant now) {
    if (!may_settle(key, owner, now) || key.reported || now >= key.attempt_end) return false;
    key.phase = KeyPhase::kInFlight;
    key.lease_end = std::max(key.lease_end, std::min(now + lease, key.attempt_end));
    return true;
}

OwnerStep completed(KeyState& key, const Owner& owner, Completion completion, Instant now) {
    if (key.mark != Mark::kNone) return report_with_mark(key, owner, &completion, now);
    // If a key is done but has no status, an operator has resolved it as executed.
    if (!owns(key, owner, now) || key.status != 0) return {};
    return record_response(key, std::move(completion), now);
}

OwnerStep released(KeyState& key, const Owner& owner, Instant now) {
    if (key.mark != Mark::kNone) return report_with_mark(key, owner, nullptr, now);
    if (!may_settle(key, owner, now)) return {};
    if (key.reexecution) {
        // The released claim was for a second execution. The first execution's outcome is still unknown, so
        // the key returns to that state. Unless executions may overlap, the first attempt had already ended
        // when this claim was granted. In that case, move attempt_end back to the time of this claim.
        key.phase = KeyPhase::kUnknown;
        key.reported = true;
        if (!key.overlaps) key.attempt_end = key.claimed;
        note_doubt(key, key.claimed, {});
        return {.write = Write::kState, .settled = Settled::kReleased, .wake = true};
    }
    return make_absent(key);
}

OwnerStep aborted(KeyState& key, const Owner& owner, Instant now, UnknownReason why, std::string recorded) {
    if (key.mark != Mark::kNone) return report_with_mark(key, owner, nullptr, now);
    if (!may_settle(key, owner, now)) return {};
    note_doubt(key, now, std::move(recorded));
    return make_unknown(key, why, Settled::kUnknown);
}

bool lapse(KeyState& key, Instant now) {
    if (!key.lease_passed(now)) return false;
    key.phase = KeyPhase::kUnknown;
    key.why = UnknownReason::kLeasePassed;
    return true;
}

Resolved resolve(KeyState& key, const Resolution& resolution, Instant now) {
    const KeyPhase phase = phase_at(key, now);
    if (phase == KeyPhase::kAbsent) return Resolved::kAbsent;
    const bool forced = phase == KeyPhase::kDone && resolution.outcome == Resolution::kForceNotExecuted;
    // While keys move, only one of a key's two entries may have blocked a retry.
    const bool follows_twin = resolution.outcome == Resolution::kExecuted &&
                              review_of(key) == Review::kOnRetry &&
                              (key.facts.rare().copy || key.facts.rare().original);
    if (phase != KeyPhase::kUnknown && !forced && !needs_review(key) && !follows_twin)
        return Resolved::kNotUnknown;

    if (resolution.outcome == Resolution::kExecuted) {
        if (phase == KeyPhase::kUnknown || resolution.completion.status != 0)
            make_done(key, resolution.completion);
        end_doubt(key);
        RareFacts rare = key.facts.rare();
        rare.resolved_after = time_since_claim(key, now);
        key.facts.set_rare(std::move(rare));
        // A 5xx that the operator has confirmed or supplied must not return to the list with the next retry.
        if (review_of(key) != Review::kNone) key.facts.review = Review::kDone;
        return Resolved::kResolved;
    }

    // A key that is done has its response, so the service has stopped working on it.
    if (phase == KeyPhase::kUnknown && now < key.attempt_end) return Resolved::kTooEarly;
    key = KeyState{};
    return Resolved::kResolved;
}

}  // namespace outrider::idempotency
