// Decides what a call does after an attempt has failed or got a response. Every resend of a call is decided
// here. Pure: the caller owns the attempts and the timer.
//
//   the attempt                           is resent                                  costs retry budget
//   got no connection                     until `hold` is over                       no
//   was refused by another service        until `hold` is over, 64 times at most     no
//   was not processed (HTTP/2)            once, or four times if it was never sent   no
//   was pipelined and returned            if retryable                               no
//   was reset before any response         once, if retryable (the implicit retry)    no
//   was closed by a refusing endpoint     twice at most, if read-only (see Probe)    no
//   met the sidecar of a dead replica     once and elsewhere, if deduplicated        no
//   ended as [route.retry] lists          as retry.h says                            yes
//
// The implicit retry leaves two cases to [route.retry]: a request with `no_implicit_retry`, and the reset of
// a new connection. Neither exception applies to a deduplicated request. One broken connection can carry more
// such requests than the budget allows, and their resends add no work for the application.
//
// Invariants:
//   * a request that is not retryable is never resent after Delivery::kMaybeExecuted
//   * a request is never resent without its whole body, or after its response began
//   * a late request is never resent
//   * a request that may have been executed is resent at most twice without cost to the budget
//   * only a resend for ResendReason::kRouteRetry is charged to the budget
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>

#include "base/random.h"
#include "base/time.h"
#include "filters/retry/attempt_result.h"
#include "filters/retry/retry.h"
#include "filters/retry/retry_budget.h"

namespace outrider::policy {

// A call leaves a server that is too busy to send its SETTINGS at most this often.
inline constexpr std::uint8_t kBusyServersMax = 16;

struct Step {
    enum class Action : std::uint8_t {
        kAccept,      // deliver the response
        kResend,      // discard it, and try again
        kAwaitProbe,  // ask again with Probe's result
        kFail,        // discard any response
    };
    Action action = Action::kFail;
    ResendReason reason{};  // for or against a resend
    // These two apply to kResend. Without a backoff the attempt starts at once. With a backoff of zero it
    // starts in the loop's next turn.
    std::optional<Duration> backoff{};
    bool fresh = false;  // needs a new connection

    friend bool operator==(const Step&, const Step&) = default;
};

// Remembers a call's attempts. The caller counts `attempts` and `delivered`, and record() keeps the rest.
struct CallHistory {
    std::uint32_t attempts = 0;     // started
    std::uint32_t delivered = 0;    // may have been executed
    std::uint32_t unconnected = 0;  // got no connection
    std::uint32_t misdirected = 0;  // refused by another service
    std::uint8_t unprocessed = 0;   // resent for kUnprocessed
    bool stream_refused = false;    // one of those was sent
    std::uint8_t busy_servers = 0;  // left without their SETTINGS
    std::uint8_t free_repeats = 0;  // sent again without budget
    bool handshake_retried = false;

    // Returns the attempts that count toward the limit of [route.retry].
    std::uint32_t counted_attempts() const {
        return attempts - unconnected - misdirected - unprocessed - busy_servers;
    }
    // Call this once after each next_step().
    void record(const AttemptResult& result, const Step& step);
};

// Describes the request and its cluster when the attempt ends.
struct CallSituation {
    bool retryable = false;               // a second copy is harmless
    bool read_only = false;               // has no effect at all
    bool no_implicit_retry = false;       // has a key, or batches
    bool deduplicated = false;            // the upstream guards its key
    bool body_replayable = true;          // also true without a body
    bool pinned = false;                  // needs its connection's login
    bool response_begun = false;          // a head was accepted
    bool hold_over = false;               // may await no endpoint
    bool late = false;                    // its client has timed out
    std::optional<Duration> time_left{};  // nullopt = no deadline

    std::size_t endpoints = 1;    // including unusable ones
    bool other_endpoint = false;  // another one is usable
    bool panic = false;           // health is disregarded
};

// Holds what decide_retry() needs. Only a route with [route.retry] has one.
struct RouteRetry {
    const RetryLimits& limits;
    RetryBudget& budget;
    Random& random;
    Instant now;
};

// `history` counts the attempt that has ended, but has not recorded its result yet.
Step next_step(const CallHistory& history, const AttemptResult& result, const CallSituation& call,
               const std::optional<RouteRetry>& route);

}  // namespace outrider::policy
