// Decides what happens to a request with an idempotency key, from the state of that ONE key. Pure: time,
// owners and outcomes come in; results go out, each with the record that must be durable first.
//
//   absent --arrives--> in flight --completed--> done
//                         |  \--never sent-----------------------> absent; a re-execution: unknown
//                         |-----aborted, lease passed, restart---> unknown
//   unknown --completed by the same owner, or resolved as executed--> done
//   unknown --renewed by an owner that has not reported-------------> in flight
//   unknown, from attempt_end on --arrives, kReexecute--------------> in flight (next generation)
//                                --resolved as not executed---------> absent
//   done --resolved as not executed, by force--> absent
//   done, unknown --expires--> absent
//
// An owner is the exchange that got Forward. A claim has three times, each at or after the one before:
//   lease_end    says how long the owner counts as alive. The owner renews the lease.
//   attempt_end  says how long the application may be at work, even if the owner is lost. It is fixed with
//                the claim; only a release, or a response with window_from_response, brings it forward.
//   expires      ends the window, which counts from the claim: "remembered for `window` after the first
//                request". With OnUnknown::kRelease a key expires at attempt_end, unless it is done.
//                With window_from_response the same holds, and the window counts from the response.
//
// The generation says whether another request has taken over. So a response after the lease is still recorded
// if no request took over, and a former owner's response changes nothing. Generations grow with each claim of
// any key, so none is reused while its owner may exist, even after a key became absent.
//
// A key belongs to its sender's credentials, which may change between a request and its retry. So a key also
// holds its operation (operation_digest()), and no other key is claimed for an operation that is held. The
// key releases the operation when it becomes absent, or when its stored response is a rejection.
//
// In content mode a key's operation is its person, so that a store finds the key when that person sends
// another write. That write overtakes the key, which then has copies only while it is in flight.
//
// Invariants
//   * At most one owner can record: the one whose token and generation the key holds.
//   * Only an absent or expired key yields Forward, or an unknown key with OnUnknown::kReexecute. A caller
//     that makes each claim durable first forwards a key at most once in its window.
//   * Before attempt_end, only its owner's release or an operator's force lets a key be executed again.
//   * A different fingerprint or operation is a mismatch in every state.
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

namespace outrider::idempotency {

// ---- Policy of a route ------------------------------------------------------------------------------------

// What becomes of a key whose owner reported no response.
enum class OnUnknown : std::uint8_t {
    kReject,
    kReexecute,  // from attempt_end on
    // The key expires at attempt_end. This suits senders that must deliver at least once, such as webhooks.
    kRelease,
    // The next duplicate revokes the claim, unless the application has committed its mark. PostgreSQL only.
    kFence,
};

struct IdempotencyPolicy {
    Duration window = std::chrono::hours(24);
    // From a claim to its attempt_end. Until then the application may be at work, even if the owner is lost.
    Duration attempt = std::chrono::seconds(90);
    // A store that outlives its sidecars renews a claim by this much, until the report or attempt_end.
    Duration lease = std::chrono::seconds(20);
    InFlightPolicy in_flight = InFlightPolicy::kWait;
    Duration wait_timeout = std::chrono::seconds(10);
    OnUnknown on_unknown = OnUnknown::kReject;
    // If true, the window counts from the recorded response. A key that is not done expires at attempt_end.
    bool window_from_response = false;
    // A person's key is stale if it is not in flight, and was claimed at least this long ago.
    Duration stale_after = Duration::max();
};

// ---- The key ----------------------------------------------------------------------------------------------

// Identifies one exchange. A token is random, and unique among the live exchanges of all processes.
struct OwnerToken {
    std::uint64_t value = 0;
    friend auto operator<=>(const OwnerToken&, const OwnerToken&) = default;
};
struct Generation {
    std::uint64_t value = 0;  // 0: none
    friend auto operator<=>(const Generation&, const Generation&) = default;
};
struct Owner {
    OwnerToken token;
    Generation generation;
    friend bool operator==(const Owner&, const Owner&) = default;
};

// A response to replay. It is immutable, so that any thread may read it.
struct StoredResponse {
    std::string headers;  // in the shell's own format
    std::string body;
    friend bool operator==(const StoredResponse&, const StoredResponse&) = default;
};

enum class KeyPhase : std::uint8_t { kAbsent, kInFlight, kDone, kUnknown };
// Operators see these names, and the functions in PostgreSQL use them.
std::string_view state_name(KeyPhase phase);
// Accepts the states that an entry can have, so not "absent".
std::optional<KeyPhase> parse_state(std::string_view name);

// These values are stored, and must not be renumbered.
enum class UnknownReason : std::uint8_t {
    kAborted,
    kLeasePassed,
    kRestart,
    kUnmarked,   // kFence: see Settled
    kEarlyMark,  // likewise
};

struct KeyState {
    KeyPhase phase = KeyPhase::kAbsent;  // when absent, nothing else counts
    UnknownReason why{};                 // if unknown, or a reexecution
    bool reexecution = false;            // in flight, previously unknown
    bool reported = false;               // its owner released or aborted
    bool rejected = false;               // done: see Completion
    bool of_person = false;              // `operation` is a person
    bool overtaken = false;              // by its person's next write
    bool response_given_up = false;      // by a full table
    bool window_from_response = false;   // not done: see window_end
    std::uint16_t status = 0;            // done; 0: an operator's resolution
    Digest fingerprint;
    Digest operation;
    Owner owner;
    Instant claimed{};
    Instant lease_end{};  // in flight
    Instant attempt_end{};
    Instant expires{};
    // This becomes `expires` when the key is done. With window_from_response it is one window after
    // attempt_end, and the response brings it forward.
    Instant window_end{};
    PackedLabel label{};
    // Only a done key has a response. Null means that the response cannot be replayed.
    std::shared_ptr<const StoredResponse> response;

    bool holds_operation() const { return phase != KeyPhase::kAbsent && !rejected && !overtaken; }
    bool expired(Instant now) const { return now >= expires; }
    bool lease_passed(Instant now) const { return phase == KeyPhase::kInFlight && now >= lease_end; }
    // Returns when lapse() or the end of the window is due. The key must not be absent.
    Instant due() const { return phase == KeyPhase::kInFlight ? lease_end : expires; }
};

// Returns the effective phase at `now`, whether or not lapse() was called.
KeyPhase phase_at(const KeyState& key, Instant now);
// Expects a key whose phase_at() is kUnknown.
UnknownReason why_unknown(const KeyState& key);

// ---- A request arrives ------------------------------------------------------------------------------------

struct Arrival {
    KeyedRequest request;
    OwnerToken token;   // the owner, if forwarded
    Instant arrived{};  // first arrival, even after waiting
    Instant now{};
};

// Send the request, then report exactly one of completed(), released() and aborted(). The call may retry.
// Send no byte at or after attempt_end, when another request may own the key; report released() if no byte
// was sent before.
struct Forward {
    Owner owner;
    Instant attempt_end{};
    // An earlier execution may have taken effect.
    bool reexecution = false;
    // With OnUnknown::kFence, the value of the field Outrider-Claim.
    std::string fence{};
};
// Replay the recorded response.
struct Replay {
    std::uint16_t status = 0;
    std::shared_ptr<const StoredResponse> response;  // not null
};
// Park the request. Call arrive() again with the same `arrived` when the key changes, or at `until`.
struct Wait {
    Instant until{};
};
enum class ConflictReason : std::uint8_t {
    kInFlight,           // the policy forbids waiting
    kWaitedTooLong,      // wait_timeout has expired
    kDoneNotReplayable,  // the response was not stored
};
struct Conflict {  // 409
    ConflictReason why{};
    std::uint16_t status = 0;  // kDoneNotReplayable; 0 if not known
};
struct Mismatch {};      // 422
struct OutcomeUnknown {  // 409: may have taken effect
    UnknownReason why{};
    Instant until{};  // when the key expires
};
// 409: another key holds the operation. The request was sent before, by another caller or to another host.
struct OtherCredentials {};
// The store has no room for a new key. As with StoreFailed, the policy may forward the request unprotected.
struct StoreFull {
    Instant room_at{};  // next expiry, at least `now`
};
struct StoreFailed {};  // 503

using ClaimResult = std::variant<Forward, Replay, Wait, Conflict, Mismatch, OutcomeUnknown, OtherCredentials,
                                 StoreFull, StoreFailed>;

// The record to write. Nothing that follows from the step may leave the process before it is durable.
enum class Write : std::uint8_t {
    kNothing,
    kState,     // the key's new state
    kReleased,  // this generation is void
};

struct ArrivalStep {
    Write write = Write::kNothing;  // kState with Forward, else kNothing
    ClaimResult result;
};

// True if the request is a new write of its person, although an equal one has ended. The caller removes such
// a key before arrive().
bool is_stale(const KeyState& key, const Arrival& arrival, const IdempotencyPolicy& policy);

// True if arrive() would return Forward.
bool would_forward(const KeyState& key, const Arrival& arrival, const IdempotencyPolicy& policy);

// `next` must be above every generation that any key had before.
ArrivalStep arrive(KeyState& key, const Arrival& arrival, const IdempotencyPolicy& policy, Generation next);

// Returns the result for a request that its own key would forward, while the key `holder` holds its
// operation. A holder in flight may still be released or rejected, so the request waits like any duplicate.
ClaimResult result_for_held_operation(const KeyState& holder, const Arrival& arrival,
                                      const IdempotencyPolicy& policy);

// ---- The owner reports ------------------------------------------------------------------------------------

enum class Settled : std::uint8_t {
    kRecorded,                 // send the response once durable
    kRecordedWithoutResponse,  // likewise; duplicates get Conflict
    kReleased,                 // respond; the next duplicate executes
    kUnknown,                  // send the error
    kUnmarked,                 // kFence: a 2xx without a mark
    // With kFence, the mark came before any write. The key is done after a 2xx, and unknown otherwise.
    kEarlyMark,
    // Another owner took over, or the key is gone. Nothing changed; send the response or error anyway.
    kTooLate,
};

struct OwnerStep {
    Write write = Write::kNothing;
    Settled settled = Settled::kTooLate;
    bool wake = false;  // the key's waiters must retry
};

struct Completion {
    std::uint16_t status = 0;
    // The complete response, or null if it is above max_response.
    std::shared_ptr<const StoredResponse> response;
    // The application rejected the request, and no attempt took effect. The response binds only its own key.
    bool rejected = false;
};

// Extends the lease to `now + lease`, but not beyond attempt_end, and never shortens it. Returns false, and
// changes nothing, if the claim is settled, resolved, taken over or past attempt_end. A lease that has merely
// passed is renewed: no request can have taken over before attempt_end, and the owner has proved to be alive.
bool renewed(KeyState& key, const Owner& owner, Duration lease, Instant now);

// A complete final response arrived. It is also recorded after an operator has resolved the key as executed.
OwnerStep completed(KeyState& key, const Owner& owner, Completion completion, Instant now);
// The request was not executed: no byte was sent, or the route's not_executed lists its status.
OwnerStep released(KeyState& key, const Owner& owner, Instant now);
// The request was sent, and no complete response arrived.
OwnerStep aborted(KeyState& key, const Owner& owner, Instant now);

// ---- Expiry and operator actions --------------------------------------------------------------------------

// Makes a key with an expired lease unknown, and returns true; the caller then wakes the waiters. Nothing is
// written, since an in-flight record is read as unknown anyway.
bool lapse(KeyState& key, Instant now);

// What an operator has found out about an unknown key.
enum class Resolution : std::uint8_t {
    kExecuted,     // the key becomes done
    kNotExecuted,  // the key becomes absent
    // Like kNotExecuted, but also for a key that is done, such as one that stores a failure of a bad release.
    kForceNotExecuted,
};
// Only kResolved changes the key.
enum class Resolved : std::uint8_t {
    kResolved,
    kAbsent,
    kNotUnknown,  // in flight, or done
    kTooEarly,    // kNotExecuted before attempt_end
};
// After kResolved the caller records the key's new state, or that the key is absent, and wakes the waiters.
Resolved resolve(KeyState& key, Resolution resolution, Instant now);

}  // namespace outrider::idempotency
