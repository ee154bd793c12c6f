// Describes how an attempt ended, in terms that do not depend on the protocol, and names the reasons for and
// against sending its request again. retry.h and next_step.h decide with these.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/time.h"

namespace outrider::policy {

enum class AttemptEnd : std::uint8_t {
    kConnectFailed,     // refused, or timed out
    kNoResources,       // no descriptor, port or memory
    kHandshakeFailed,   // TLS broke off
    kHandshakeRefused,  // a certificate was rejected
    kMisdirected,       // refused by another service
    kHeadTooLarge,      // for the upstream
    kReset,             // closed before the response's head
    kTimeout,           // timeout before the response's head
    kStatus,            // a complete head arrived
    kOther,             // protocol error, incomplete body
};

// Says what the upstream may have done with the request.
enum class Delivery : std::uint8_t {
    kNotSent,        // no byte was readable upstream
    kUnprocessed,    // the upstream guarantees no effect
    kMaybeExecuted,  // every other case
};

// After an endpoint has closed a new connection without a response, it gets a probe connection that sends
// nothing. If the endpoint closes that one within kProbeTime too, it counts as refusing.
inline constexpr Duration kProbeTime = std::chrono::milliseconds(100);
enum class Probe : std::uint8_t { kNone, kPending, kRefusing, kAccepting };

struct AttemptResult {
    AttemptEnd end = AttemptEnd::kOther;
    Delivery delivery = Delivery::kMaybeExecuted;

    // These describe a failure.
    bool reused = false;          // the connection was used before
    bool returned = false;        // pipelined, and got no response
    bool stream_refused = false;  // kUnprocessed, although sent

    // These describe a response. The status of a gRPC response is the one that its code maps to.
    int status = 0;
    std::optional<Duration> retry_after{};
    bool forbids_retry = false;  // by gRPC's pushback
    bool proxy_refusal = false;  // the next proxy refused it
    // True if the next proxy lacks its application or its store. An overload does not count.
    bool replica_down = false;

    Probe probe = Probe::kNone;  // only after a failure
};

enum class ResendReason : std::uint8_t {
    // The request is resent.
    kNoConnection,
    kHandshakeBrokeOff,
    kUnprocessed,
    kReturned,
    kImplicitRetry,
    kRouteRetry,
    kEndpointRefusing,
    kReplicaDown,
    kMisdirected,
    // The decision is postponed.
    kProbePending,
    // [route.retry] refuses, in the order of retry.h. The other rules share some of these reasons.
    kNotListed,
    kNotSafe,
    kAttemptsSpent,
    kBodyNotReplayable,
    kRetryAfter,
    kDeadline,
    kBudget,
    // Another rule refuses.
    kResponseBegun,
    kHoldOver,
    kWouldFailAgain,
    kAlreadyResent,
    kNoImplicitRetry,
    kPinned,
    kPushback,
    kLate,
};

// Returns a clause for the debug log.
std::string_view to_string(ResendReason reason);

}  // namespace outrider::policy
