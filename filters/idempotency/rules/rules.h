// The state machine of one idempotency key, which decides what happens to each request with that key. The
// functions read no clock and do no I/O. Each step returns its result, and says what the caller must make
// durable first.
//
//   absent --arrives--> in flight --completed--> done
//                         |  \--never sent-----------------------> absent; a re-execution: unknown
//                         |-----aborted, lease passed, restart---> unknown
//   unknown --completed by the same owner, or resolved as executed--> done
//   unknown --renewed by an owner that has not reported-------------> in flight
//   unknown, from attempt_end on --arrives, kReexecute--------------> in flight (next generation)
//                                --resolved as not executed---------> absent
//   unknown --arrives, kDeduplicated--------------------------------> in flight (next generation)
//   done --resolved as not executed, by force or after a review--> absent
//   done, with a rejection --a different request arrives--> in flight (next generation)
//   unknown, done with a 5xx --arrives with its lookup's verdict--> in flight (next generation)
//   done, unknown --expires--> absent
//
// The first request claims the key, gets Forward, and is then the key's owner. A claim has three times, each
// at or after the one before:
//   lease_end    says how long the owner counts as alive. The owner renews the lease.
//   attempt_end  says how long the service may still be working, even if the owner is lost. It is fixed with
//                the claim; only a release, or a response with ttl_from_response, brings it forward.
//   expires      ends the key's TTL, which counts from the claim, that is, from the first
//                request. With OnLostOwner::kRelease a key expires at attempt_end, unless it is done.
//                With ttl_from_response the same holds, and the TTL counts from the response.
//
// The generation shows whether another request has taken over the key. A response that arrives after the
// lease has expired is still recorded if no request took over, whereas a former owner's response is ignored.
// The generation increases with each claim of any key, so it is never reused while its owner may still exist,
// even after the key has become absent.
//
// A key is scoped to its sender's credentials, which may change between a request and its retry. The retry
// then has another key, so each key also holds a slot that all retries of its request share (slots.h).
//
// Two callers can differ only in a header that is not known as a credential. They then have the same key, so
// the claim records a digest of such headers (KeyFacts::sender). A request with another digest is treated as
// if the key held its slot for another caller.
//
// A rejection says that the request took no effect, so its sender may correct the request's target, headers
// or body, and send it with the same key. Such a "correction" is handled like the first request with a new
// key, and its claim replaces the rejection. Until then an identical retry is replayed, because the service
// may have done a part of its work before it rejected the request.
//
// A stored 5xx does not say whether the request took effect, but it blocks all retries. Once it has blocked
// one, the key "needs review": it stays done, and operators see it among the keys with an unknown outcome.
//
// On a route with a lookup, a retry that meets either kind of key gets a Blockage, and asks the service
// (filters/idempotency/lookup_rules.h). It may then "take over" the version of the key that it has seen, to
// execute the request or to record that it was found.
//
// On an exactly-once route, the service's mark tells what a lost owner or an error cannot: a marked claim is
// done, and any other is absent. A store must delete an absent claim before it grants the claim's key or slot
// to another request, because only that makes a late mark fail.
//
// With content-based deduplication, clients send no key. The key is derived from the request and from its
// sender, who is called the "end user". The user takes the place of the operation, so that a store can find
// the key when the same user sends another write. That write "invalidates" the key: from then on, an equal
// request counts as a duplicate only while the key is in flight.
//
// Invariants
//   * At most one owner can record an outcome: the one whose token and generation the key holds.
//   * Forward needs an absent or expired key, a rejection of a different request, a takeover, a trial's
//     failure, or, with kReexecute or kDeduplicated, a key with an unknown outcome. Otherwise, a caller that
//     makes each claim durable first forwards a key at most once in its TTL, not counting the requests that
//     were rejected.
//   * Before attempt_end, only its owner's release or rejection, an operator's force, a takeover or
//   kDeduplicated lets a
//     key be executed again.
//   * A different fingerprint or operation is a mismatch in every state, except after a rejection.
//   * A result depends on `now` only through the claim's three times and wait_timeout. It does not matter
//     whether lapse() was called in time.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <variant>

#include "base/policy_kinds.h"
#include "base/time.h"
#include "filters/idempotency/rules/key.h"
#include "filters/idempotency/rules/label.h"
#include "filters/idempotency/rules/redirects.h"

namespace outrider::idempotency {

// Identifies one exchange. A token is random, and unique among the live exchanges of all processes.
struct OwnerToken {
    std::uint64_t value = 0;
    friend auto operator<=>(const OwnerToken&, const OwnerToken&) = default;
};

// Numbers the claims of a key, so that a former owner cannot change the key.
struct Generation {
    std::uint64_t value = 0;  // 0: none
    friend auto operator<=>(const Generation&, const Generation&) = default;
};

struct Owner {
    OwnerToken token;
    Generation generation;
    friend bool operator==(const Owner&, const Owner&) = default;
};

// Changes whenever a key is claimed again, or gets a response.
struct KeyVersion {
    Owner owner;
    std::uint16_t status = 0;
    friend bool operator==(const KeyVersion&, const KeyVersion&) = default;
};

// ---- Policy of a route ------------------------------------------------------------------------------------

// Says what becomes of a key whose owner reported no response.
enum class OnLostOwner : std::uint8_t {
    // Duplicates get OutcomeUnknown until the key expires, or an operator resolves it.
    kReject,
    // The first duplicate from attempt_end on is executed again.
    kReexecute,
    // The key expires at attempt_end. This suits senders that must deliver at least once, such as webhooks.
    kRelease,
    // The next duplicate revokes the claim, unless the service has committed its mark. A mark is a call of
    // outrider.mark() in the service's own transaction, so only PostgreSQL supports this value.
    kExactlyOnce,
    // The next duplicate is executed at once, because the upstream itself executes each key only once.
    kDeduplicated,
};

struct IdempotencyPolicy {
    // A key is remembered for this long.
    Duration ttl = std::chrono::hours(24);

    // This is the time from a claim to its attempt_end. Until then the service may still be working, even if
    // the owner is lost.
    Duration attempt = std::chrono::seconds(90);

    // With Redis and PostgreSQL, each renewal makes the lease last this long, but never beyond attempt_end.
    Duration lease = std::chrono::seconds(20);

    // These say whether the duplicate of a request in flight waits, and for how long.
    InFlightPolicy in_flight = InFlightPolicy::kWait;
    Duration wait_timeout = std::chrono::seconds(10);

    OnLostOwner on_lost_owner = OnLostOwner::kReject;

    // If true, the TTL counts from the recorded response. A key that is not done expires at attempt_end.
    bool ttl_from_response = false;

    // A content-based key that was claimed at least this long ago is not replayed; see is_stale().
    Duration stale_after = Duration::max();

    // The request claims nothing. It gets ConflictReason::kUnclaimed in place of Forward.
    bool only_reads = false;

    // The request takes its key over if that still has this version, and a Blockage.
    std::optional<KeyVersion> takes_over{};

    // The request has succeeded in a trial, and replaces any other outcome that only a trial has written.
    bool replaces_trial = false;

    // Returns true if equal requests get equal results under both policies.
    bool decides_like(const IdempotencyPolicy& other) const {
        return on_lost_owner == other.on_lost_owner && only_reads == other.only_reads &&
               takes_over == other.takes_over && replaces_trial == other.replaces_trial;
    }
};

// ---- The key ----------------------------------------------------------------------------------------------

// A response to replay. It is immutable, so that any thread may read it.
struct StoredResponse {
    std::string headers;  // see base/http/stored_head.h
    std::string body;

    // This is null in an encoded response (stores/response_codec.h), and in one without facts.
    std::shared_ptr<const ResponseFacts> facts{};

    friend bool operator==(const StoredResponse&, const StoredResponse&) = default;
};

enum class KeyPhase : std::uint8_t { kAbsent, kInFlight, kDone, kUnknown };

// Returns "absent", "in_flight", "done" or "unknown". Operators see these names, and the functions in
// PostgreSQL use them.
std::string_view state_name(KeyPhase phase);

// Reverses state_name(). Returns nullopt for any other text, and for "absent", which no stored key can be.
std::optional<KeyPhase> parse_state(std::string_view name);

// Says why a key's outcome is unknown. These values are stored, and must not be renumbered.
enum class UnknownReason : std::uint8_t {
    kAborted,      // no complete response arrived
    kLeasePassed,  // the owner stopped renewing
    kRestart,      // the owner's process ended
    kUnmarked,     // see Settled::kUnmarked
    kEarlyMark,    // see Settled::kEarlyMark
    kFailover,     // the store lost the response
    kClientLeft,   // during its upload
    kAbandoned,    // by its client, in a trial
};

// Says what the service has done with the claim of an exactly-once route; see OnLostOwner::kExactlyOnce.
enum class Mark : std::uint8_t {
    kNone,  // on any other route
    kAwaited,
    kRolledBack,
    // The mark was committed after a write, so the request took effect.
    kCommitted,
    // The mark was committed before any write, and proves nothing.
    kEarly,
    // This is like kEarly, but the transaction had read a table. Its handler may have had nothing to write.
    kEarlyAfterRead,
};

inline bool is_marked(Mark mark) {
    return mark >= Mark::kCommitted;
}

struct KeyState {
    // The other members mean nothing while the key is absent. phase_at() also takes the time into account.
    KeyPhase phase = KeyPhase::kAbsent;

    // Says why the key is unknown, or why it was unknown before a re-execution.
    UnknownReason why{};

    // The key was unknown before this claim, so an earlier execution may have taken effect.
    bool reexecution = false;

    // This re-execution has not waited for the end of the earlier attempt. The flag is not stored.
    bool overlaps = false;

    // The owner has released or aborted its claim, and cannot renew the lease any more.
    bool reported = false;

    // The stored response is a rejection; see Completion::rejected.
    bool rejected = false;

    // The key comes from content-based deduplication, and `operation` identifies its user.
    bool of_end_user = false;

    // The key's user has sent another write since the claim.
    bool invalidated = false;

    // A full table has evicted the response.
    bool response_evicted = false;

    // The TTL will count from the response. completed() clears this flag.
    bool ttl_from_response = false;

    // A mark can bring a status and a response, which the key then has even while it is in flight.
    Mark mark = Mark::kNone;

    // This is the response's status once the key is done, or 0 if an operator has resolved the key.
    std::uint16_t status = 0;

    Digest fingerprint;
    Digest operation;
    Owner owner;
    Instant claimed{};

    // The lease matters only while the key is in flight.
    Instant lease_end{};

    Instant attempt_end{};
    Instant expires{};

    // This becomes `expires` when the key is done. With ttl_from_response it is one TTL after attempt_end,
    // and the response brings it forward.
    Instant ttl_end{};
    PackedLabel label{};
    KeyFacts facts{};

    // Only a done key has a response. Null means that the response cannot be replayed.
    std::shared_ptr<const StoredResponse> response;

    // Returns true if this key, until it expires, holds a slot (slots.h).
    bool holds_slot() const { return phase != KeyPhase::kAbsent && !rejected && !invalidated; }

    bool expired(Instant now) const { return now >= expires; }
    bool lease_passed(Instant now) const { return phase == KeyPhase::kInFlight && now >= lease_end; }

    // Returns when lapse() or the end of the TTL is due. The key must not be absent.
    Instant due() const { return phase == KeyPhase::kInFlight ? lease_end : expires; }
};

// Returns the effective phase at `now`, given the mark, and whether or not lapse() was called.
KeyPhase phase_at(const KeyState& key, Instant now);

// Returns why the key is unknown, whether or not lapse() was called. Its phase_at() must be kUnknown.
UnknownReason why_unknown(const KeyState& key);

// Returns true if the key's stored 5xx has blocked a retry, and no operator has resolved the key since.
bool needs_review(const KeyState& key);

// Notes that `key` is the reason why a request was not forwarded. Returns true if the key needs review from
// now on; the caller then persists it. The request's result need not wait for that write.
bool note_blocked_retry(KeyState& key);

// ---- A request arrives ------------------------------------------------------------------------------------

struct ClaimRequest {
    KeyedRequest request;

    // This token will own the key if the request is forwarded.
    OwnerToken token;

    // The wait_timeout counts from this time, which stays the same when a parked request tries again.
    Instant arrived{};

    Instant now{};
};

// The request owns the key. Send the request, with retries if needed, and then report exactly one of
// completed(), released() and aborted(). Send no byte at or after attempt_end, when another request may own
// the key. If no byte was sent by then, report released().
struct Forward {
    Owner owner;
    Instant attempt_end{};

    // An earlier execution may have taken effect.
    bool reexecution = false;

    // With OnLostOwner::kExactlyOnce, this is the value of the Outrider-Claim header. Otherwise it is empty.
    std::string claim_header{};
};

// Describes a key that blocks its retries, and whose request can be looked up.
struct Blockage {
    KeyVersion version;

    // This is the time since the connection broke, the 5xx arrived or the lease ended.
    Duration age{};

    // RareFacts explains these two.
    std::uint64_t lookup = 0;
    std::uint32_t error_repeats = 0;
};

// Replay the recorded response.
struct Replay {
    std::uint16_t status = 0;
    std::shared_ptr<const StoredResponse> response;  // not null
    std::uint64_t moved_to = 0;                      // see RareFacts
    std::optional<Blockage> blockage{};
};

// Park the request. Call claim() again with the same `arrived` when the key changes, or at `until`.
struct Wait {
    Instant until{};
};
enum class ConflictReason : std::uint8_t {
    kInFlight,           // the policy forbids waiting
    kWaitedTooLong,      // wait_timeout has expired
    kDoneNotReplayable,  // the response was not stored
    kUnclaimed,          // see IdempotencyPolicy::only_reads
};

// Respond with 409: the request is a duplicate, but there is no response to replay.
struct Conflict {
    ConflictReason why{};

    // With kDoneNotReplayable this is the first response's status, or 0 if that is not known.
    std::uint16_t status = 0;

    // This is as in OutcomeUnknown, for a key that only its mark has made done.
    bool owner_may_report = false;

    std::optional<Blockage> blockage{};
};

// Respond with 422: the key was used for a different request.
struct Mismatch {
    // This describes the first request if it was an upload with another fingerprint. Only the whole bodies
    // can then tell whether a request with the same head is different.
    struct Upload {
        Digest head;  // see RareFacts::upload_head
        Digest fingerprint;
    };
    std::optional<Upload> upload{};

    std::uint64_t moved_to = 0;  // see RareFacts
};

// Respond with 409: an earlier request with this key may have taken effect.
struct OutcomeUnknown {
    UnknownReason why{};
    Instant until{};  // when the key expires

    // Only the lease has passed, and attempt_end has not come. The owner may have lost the store for a while.
    bool owner_may_report = false;

    std::optional<Blockage> blockage{};
};

// Respond with 409: the request was sent before, by another caller or to another host.
struct OtherCredentials {
    // The id of the first request's key, for the access log. It equals the id of this request's key if only
    // KeyFacts::sender differs.
    std::optional<Digest> holder{};

    // In that case, this is the key's KeyFacts::sender_fields, unless it has none.
    std::optional<std::uint64_t> sender_fields{};
};

// The store has no capacity for a new key. As with StoreFailed, the policy may forward the request
// unprotected.
struct StoreFull {
    // The store may have capacity again at this time, which is never in the past.
    Instant room_at{};
};

// The store is unavailable. Respond with 503, unless on_store_error forwards the request unprotected.
struct StoreFailed {};

using ClaimResult = std::variant<Forward, Replay, Wait, Conflict, Mismatch, OutcomeUnknown, OtherCredentials,
                                 StoreFull, StoreFailed>;

// Says which record the caller must write.
// No result of the step may leave the process before that record is durable.
enum class Write : std::uint8_t {
    kNothing,
    kState,     // the key's new state
    kReleased,  // this generation is void
};

struct ClaimRequestStep {
    Write write = Write::kNothing;  // kState with Forward, else kNothing
    ClaimResult result;
};

// Returns true if a content-based request must be executed although an equal one has ended. That is so if the
// key was invalidated, has lost its response, or has reached stale_after.
// The caller removes a stale key before claim().
bool is_stale(const KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy);

// Gives a key that blocks a retry of its own request what only that retry knows: the values to record, and
// that the trial is over. Returns true if the key has changed; the caller then persists it, as above.
bool learn_from_retry(KeyState& key, const ClaimRequest& retry);

// Returns true if the key's outcome is one that a takeover or a trial may replace.
bool is_replaceable(const KeyState& key);

// Returns true if claim() would return Forward.
bool would_forward(const KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy);

// Decides what happens to a request. Only Forward changes `key`, which is then in flight with the generation
// `next`. That generation must be above all that any key had before. The result is never StoreFull or
// StoreFailed.
ClaimRequestStep claim(KeyState& key, const ClaimRequest& claim_request, const IdempotencyPolicy& policy,
                       Generation next);

// Returns the result for a request that its own key would forward, while the key `holder` blocks it
// (slots.h). A holder in flight may still be released or rejected, so the request waits like any duplicate.
ClaimResult result_for_held_slot(const Digest& holder_id, const KeyState& holder,
                                 const ClaimRequest& claim_request, const IdempotencyPolicy& policy);

// ---- The owner reports ------------------------------------------------------------------------------------

// Says what an owner's report has done to its key.
enum class Settled : std::uint8_t {
    // The key is done. Send the response once the record is durable.
    kRecorded,
    // The key is done, but only the status is stored. Send the response; duplicates get Conflict.
    kRecordedWithoutResponse,
    // The claim is void, so the next duplicate is executed.
    kReleased,
    // The key's outcome is unknown. Send the error.
    kUnknown,
    // With kExactlyOnce, the service responded with 2xx, but committed no mark.
    kUnmarked,
    // This is like kUnmarked, but the service's mark was rolled back. Send an error instead of the 2xx.
    kRolledBack,
    // With kExactlyOnce, the mark came before any write. The key is done after a 2xx, and unknown otherwise.
    kEarlyMark,
    // Another owner took over, or the key is gone. Nothing changed; send the response or error anyway.
    kTooLate,
};

struct OwnerStep {
    Write write = Write::kNothing;
    Settled settled = Settled::kTooLate;
    bool wake = false;  // the key's waiters must retry

    // The owner has reported an error, and its client gets the response of the key's mark instead.
    bool mark_responds = false;
};

struct Completion {
    std::uint16_t status = 0;

    // This is the complete response, or null if the response is above max_response.
    std::shared_ptr<const StoredResponse> response;

    // The service rejected the request, and no attempt took effect. The key then gives up its slot, so a
    // retry with other credentials is executed. So is a different request with the same key.
    bool rejected = false;

    // The gRPC status corresponds to a 5xx, although `status` is 200. The key is reviewed like a stored 5xx.
    bool grpc_server_error = false;

    Redirect redirect{};

    // See RareFacts::recorded. The key keeps these only with a server error.
    std::string recorded{};

    bool is_server_error() const { return status >= 500 || grpc_server_error; }
    bool succeeded() const { return status < 300 && !rejected; }
};

// Extends the lease to `now + lease`, but not beyond attempt_end, and never shortens it. Returns false, and
// changes nothing, if the claim is settled, resolved, taken over or past attempt_end. A lease that has merely
// passed is renewed: no request has taken over, and the owner has proved to be alive.
bool renewed(KeyState& key, const Owner& owner, Duration lease, Instant now);

// The next three functions return kTooLate, and change nothing, if `owner` no longer owns the key. On an
// exactly-once route, the mark overrules the report:
//
//   Mark       A success            Another response below 500   Any other report
//   none       unknown (kUnmarked)  done, except for a 409       absent
//   committed  done                 done                         done, with the response of the mark
//   early      done (kEarlyMark)    unknown                      unknown

// Records a complete final response, even after an operator has resolved the key as executed.
OwnerStep completed(KeyState& key, const Owner& owner, Completion completion, Instant now);

// Records that the request was not executed: no byte was sent, or the route's not_executed lists the status.
// The key becomes absent, or unknown again after a re-execution.
OwnerStep released(KeyState& key, const Owner& owner, Instant now);

// Records that the request was sent, and that no complete response arrived. The key becomes unknown.
OwnerStep aborted(KeyState& key, const Owner& owner, Instant now, UnknownReason why = UnknownReason::kAborted,
                  std::string recorded = {});

// ---- Expiry and operator actions --------------------------------------------------------------------------

// If the key's lease has expired, marks its outcome as unknown and returns true; the caller then wakes the
// waiters. Nothing is written, since an in-flight record is read as unknown anyway.
bool lapse(KeyState& key, Instant now);

// What an operator has found out about a key whose outcome is unknown, or that needs review.
struct Resolution {
    enum Outcome : std::uint8_t {
        kExecuted,     // the key becomes done
        kNotExecuted,  // the key becomes absent
        // This acts like kNotExecuted, but also frees a key that is done. For example, the key may store an
        // error from a buggy version of the service.
        kForceNotExecuted,
    };

    Resolution(Outcome found, Completion given = {}) : outcome(found), completion(std::move(given)) {}

    Outcome outcome;

    // With kExecuted, retries get this response. Without one, the status is 0, and a stored 5xx stays.
    Completion completion;
};

// Only kResolved changes the key.
enum class Resolved : std::uint8_t {
    kResolved,
    kAbsent,
    kNotUnknown,  // in flight, or done
    kTooEarly,    // kNotExecuted before attempt_end
    kNoMark,      // kExecuted for a void copy (stores/move/void_copy.h)
};

// Applies an operator's resolution. After kResolved the caller persists the key's new state or its absence,
// and wakes the waiters.
Resolved resolve(KeyState& key, const Resolution& resolution, Instant now);

}  // namespace outrider::idempotency
