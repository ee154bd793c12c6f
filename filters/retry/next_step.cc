#include "filters/retry/next_step.h"

#include <chrono>

namespace outrider::filters {
namespace {

// The delay between two attempts to connect to the same endpoint. An endpoint is tried again when
// panic_percent keeps it in use although it refuses connections, or when this process has run out of file
// descriptors.
constexpr Duration kConnectBackoff = std::chrono::milliseconds(50);

// Delays the retry after a reset. A dying process closes its connections before its listening socket, so an
// immediate retry could connect and be reset again.
constexpr Duration kResetBackoff = std::chrono::milliseconds(10);

// A new HTTP/2 connection may turn out to have no stream for the request that waited for it. This limits how
// many more connections the request tries.
constexpr std::uint8_t kUnprocessedMax = 4;

// Limits how often a request that may have been executed is resent without using the retry budget. The limit
// is needed because the request itself may crash the service. Behind a port forwarder, such a crash looks
// like an endpoint that refuses connections, which causes a resend. Without this limit, one request could
// crash the service again and again.
constexpr std::uint8_t kFreeRepeatsMax = 2;

// An endpoint that turns out to belong to another service is taken out of use. This limits the resends in
// case such endpoints keep coming back.
constexpr std::uint32_t kMisdirectedMax = 64;

Step fail(ResendReason reason) {
    return {.action = Step::Action::kFail, .reason = reason};
}

Step accept(ResendReason reason) {
    return {.action = Step::Action::kAccept, .reason = reason};
}

Step await_probe() {
    return {.action = Step::Action::kAwaitProbe, .reason = ResendReason::kProbePending};
}

Step resend(ResendReason reason, std::optional<Duration> backoff = {}) {
    return {.action = Step::Action::kResend, .reason = reason, .backoff = backoff};
}

Step resend_on_new_connection(ResendReason reason, std::optional<Duration> backoff = {}) {
    return {.action = Step::Action::kResend, .reason = reason, .backoff = backoff, .fresh = true};
}

bool is_handshake_failure(AttemptEnd end) {
    return end == AttemptEnd::kHandshakeFailed || end == AttemptEnd::kHandshakeRefused;
}

bool is_connect_failure(AttemptEnd end) {
    return end == AttemptEnd::kConnectFailed || end == AttemptEnd::kNoResources || is_handshake_failure(end);
}

// Returns true if the endpoint cannot have executed the request, and a probe connection has found it refusing
// connections (attempt_result.h).
bool was_refused_unsent(const AttemptResult& result) {
    return result.probe == Probe::kRefusing && result.delivery != Delivery::kMaybeExecuted;
}

// Handles a failure to connect. This attempt sent nothing, so even a request that is not idempotent may be
// resent. The request tries another endpoint, or waits for one until `hold` expires.
Step after_connect_failure(const CallHistory& history, const AttemptResult& result,
                           const CallSituation& call) {
    if (result.delivery == Delivery::kMaybeExecuted) return fail(ResendReason::kNotSafe);
    if (!call.body_replayable) return fail(ResendReason::kBodyNotReplayable);

    const bool untried_endpoint = call.other_endpoint && history.unconnected + 1 < call.endpoints;
    if (is_handshake_failure(result.end) && !untried_endpoint) {
        // Waiting does not fix a rejected certificate. But if the handshake was interrupted, the upstream may
        // have died, so try one more connection.
        if (result.end == AttemptEnd::kHandshakeRefused) return fail(ResendReason::kWouldFailAgain);
        if (history.handshake_retried) return fail(ResendReason::kAlreadyResent);
        return resend(ResendReason::kHandshakeBrokeOff, kResetBackoff);
    }

    if (call.hold_over && !untried_endpoint) return fail(ResendReason::kHoldOver);
    if (call.panic || result.end == AttemptEnd::kNoResources)
        return resend(ResendReason::kNoConnection, kConnectBackoff);
    return resend(ResendReason::kNoConnection);
}

// Handles a request that reached the sidecar of another service. Unlike in after_connect_failure(), the
// attempts are not compared with `call.endpoints`, because the endpoints that rejected the request may have
// already left the cluster.
Step after_misdirection(const CallHistory& history, const AttemptResult& result, const CallSituation& call) {
    if (result.delivery == Delivery::kMaybeExecuted) return fail(ResendReason::kNotSafe);
    if (!call.body_replayable) return fail(ResendReason::kBodyNotReplayable);
    if (call.hold_over && !call.other_endpoint) return fail(ResendReason::kHoldOver);
    if (history.misdirected == kMisdirectedMax) return fail(ResendReason::kAlreadyResent);
    return resend(ResendReason::kMisdirected, Duration(0));
}

// Handles a request that an HTTP/2 server did not process. For example, a request had no effect if its stream
// was reset with REFUSED_STREAM, or if its stream ID is above the last ID in a GOAWAY frame (RFC 9113 section
// 8.7).
Step after_unprocessed(const CallHistory& history, const AttemptResult& result, const CallSituation& call) {
    if (!call.body_replayable) return fail(ResendReason::kBodyNotReplayable);
    if (result.end == AttemptEnd::kHeadTooLarge) return fail(ResendReason::kWouldFailAgain);
    // An endpoint that does not speak HTTP/2, or does not respond in time, would fail an
    // immediate resend too.
    if (result.end != AttemptEnd::kReset && !call.other_endpoint) return fail(ResendReason::kWouldFailAgain);

    const bool spent = result.end == AttemptEnd::kTimeout ? history.busy_servers == kBusyServersMax
                                                          : history.unprocessed == kUnprocessedMax;
    if (spent || (result.stream_refused && history.stream_refused)) return fail(ResendReason::kAlreadyResent);
    if (result.stream_refused) return resend_on_new_connection(ResendReason::kUnprocessed, Duration(0));
    return resend(ResendReason::kUnprocessed, result.reused ? Duration(0) : kResetBackoff);
}

// The upstream closed the connection without a response: it exited, or had already closed a keep-alive
// connection. The request is resent once, and only if that is harmless (RFC 9110 section 9.2.2, RFC 9112
// section 9.3.1).
Step after_reset(const CallHistory& history, const AttemptResult& result, const CallSituation& call) {
    const bool sent = result.delivery != Delivery::kNotSent;
    if (sent && !call.retryable) return fail(ResendReason::kNotSafe);
    if (!call.body_replayable) return fail(ResendReason::kBodyNotReplayable);
    // `returned` means that a pipelined connection gave the request back without a response. Only a first
    // attempt is pipelined, so this happens at most once.
    if (result.returned) return resend_on_new_connection(ResendReason::kReturned);
    if (sent && call.no_implicit_retry && !call.deduplicated) return fail(ResendReason::kNoImplicitRetry);
    if (history.counted_attempts() != 1) return fail(ResendReason::kAlreadyResent);
    return resend_on_new_connection(ResendReason::kImplicitRetry, kResetBackoff);
}

RetryDecision decide_route_retry(const CallHistory& history, AttemptResult result, const CallSituation& call,
                                 const RouteRetry& route) {
    // Retry-After applies only to the endpoint that sent it.
    if (call.other_endpoint) result.retry_after.reset();

    const RetrySituation situation{.attempts_made = history.counted_attempts(),
                                   .retryable = call.retryable,
                                   .body_replayable = call.body_replayable,
                                   .time_left = call.time_left};
    return decide_retry(route.limits, situation, result, route.budget, route.now, route.random);
}

Step after_failure(const CallHistory& history, const AttemptResult& result, const CallSituation& call,
                   const std::optional<RouteRetry>& route) {
    if (is_connect_failure(result.end)) return after_connect_failure(history, result, call);
    if (result.end == AttemptEnd::kMisdirected) return after_misdirection(history, result, call);

    // First try the resends that do not use the retry budget. One of them is the implicit retry after a
    // reset, which exists mainly because the upstream may have closed an idle connection. A new connection
    // was never idle, so if the route has [route.retry], the reset of a new connection is left to those
    // rules. The exception is a request that the upstream deduplicates, which may always get the implicit
    // retry.
    const bool may_retry_implicitly = result.reused || result.returned || call.deduplicated || !route;
    Step step = fail(ResendReason::kNotListed);
    if (result.delivery == Delivery::kUnprocessed) {
        step = after_unprocessed(history, result, call);
    } else if (result.end == AttemptEnd::kReset && may_retry_implicitly) {
        step = after_reset(history, result, call);
    }
    if (step.action == Step::Action::kResend || !route) return step;

    const RetryDecision retry = decide_route_retry(history, result, call, *route);
    if (!retry.again) return fail(retry.why);
    if (retry.wait == Duration(0)) return resend(ResendReason::kRouteRetry);
    return resend(ResendReason::kRouteRetry, retry.wait);
}

// Returns whether the request would be resent if the probe showed that the endpoint is refusing.
bool is_resent_if_refusing(const CallHistory& history, const AttemptResult& result,
                           const CallSituation& call) {
    if (!call.body_replayable || (call.hold_over && !call.other_endpoint)) return false;
    if (result.delivery != Delivery::kMaybeExecuted) return true;
    return call.retryable && call.read_only && !call.no_implicit_retry &&
           history.free_repeats < kFreeRepeatsMax;
}

// The endpoint has closed a new connection without a response. A probe connection determines whether the
// endpoint is refusing all connections.
Step after_probed_failure(const CallHistory& history, AttemptResult result, const CallSituation& call,
                          const std::optional<RouteRetry>& route) {
    if (was_refused_unsent(result)) {
        result.end = AttemptEnd::kConnectFailed;
        return after_connect_failure(history, result, call);
    }

    const bool resent_if_refusing = is_resent_if_refusing(history, result, call);
    if (result.probe == Probe::kRefusing && resent_if_refusing)
        return resend(ResendReason::kEndpointRefusing);

    const Step step = after_failure(history, result, call, route);
    if (result.probe != Probe::kPending || (call.time_left && *call.time_left <= kProbeTime)) return step;
    if (step.action == Step::Action::kFail) return resent_if_refusing ? await_probe() : step;
    // A request gets only one implicit retry. If that retry would go to the same endpoint, wait for the
    // probe's result first, so that the retry is not wasted on an endpoint that is refusing connections.
    const bool same_endpoint = step.reason == ResendReason::kImplicitRetry && !call.other_endpoint;
    return same_endpoint && !call.hold_over ? await_probe() : step;
}

// Returns true if the request should be resent to another replica because its own replica is down. That
// resend does not use the retry budget, because the calls that were in flight when the replica died may have
// used up the budget.
bool goes_to_other_replica(const CallHistory& history, const AttemptResult& result,
                           const CallSituation& call) {
    if (!result.replica_down || !call.deduplicated || !call.other_endpoint) return false;
    return call.retryable && call.body_replayable && !call.late && history.counted_attempts() == 1;
}

// Decides whether a response is delivered, or is discarded for a retry.
Step after_response(const CallHistory& history, const AttemptResult& result, const CallSituation& call,
                    const std::optional<RouteRetry>& route) {
    // With NTLM or Negotiate, the client's login belongs to this connection. A retry would close the
    // connection, and would get 401 on a new one.
    if (call.pinned) return accept(ResendReason::kPinned);
    if (goes_to_other_replica(history, result, call)) return resend(ResendReason::kReplicaDown, Duration(0));

    const bool retried_status = route && status_listed(route->limits, result.status);
    if (!retried_status) return accept(ResendReason::kNotListed);
    if (call.late) return accept(ResendReason::kLate);
    if (result.forbids_retry) return accept(ResendReason::kPushback);
    const RetryDecision retry = decide_route_retry(history, result, call, *route);
    return retry.again ? resend(ResendReason::kRouteRetry, retry.wait) : accept(retry.why);
}

}  // namespace

Step next_step(const CallHistory& history, const AttemptResult& result, const CallSituation& call,
               const std::optional<RouteRetry>& route) {
    if (call.response_begun) return fail(ResendReason::kResponseBegun);
    if (result.end != AttemptEnd::kStatus) {
        if (call.late) return fail(ResendReason::kLate);
        return result.probe == Probe::kNone ? after_failure(history, result, call, route)
                                            : after_probed_failure(history, result, call, route);
    }

    Step step = after_response(history, result, call, route);
    // The next proxy reports "not executed", but it knows only about the attempt that it rejected. Fail the
    // request instead of forwarding that response, which would hide from the client that an earlier attempt
    // may have been executed.
    if (step.action == Step::Action::kAccept && result.proxy_refusal && history.delivered > 1 &&
        !call.read_only)
        step.action = Step::Action::kFail;
    return step;
}

void CallHistory::record(const AttemptResult& result, const Step& step) {
    if (step.action == Step::Action::kAwaitProbe) return;
    if (is_connect_failure(result.end) || was_refused_unsent(result)) ++unconnected;
    if (result.end == AttemptEnd::kMisdirected) ++misdirected;

    const bool is_free =
        step.reason == ResendReason::kImplicitRetry || step.reason == ResendReason::kReturned ||
        step.reason == ResendReason::kReplicaDown || step.reason == ResendReason::kEndpointRefusing;
    if (is_free && result.delivery == Delivery::kMaybeExecuted) ++free_repeats;

    if (step.reason == ResendReason::kHandshakeBrokeOff) handshake_retried = true;
    if (step.reason == ResendReason::kUnprocessed) {
        if (result.end == AttemptEnd::kTimeout) {
            ++busy_servers;
        } else {
            ++unprocessed;
        }
        stream_refused |= result.stream_refused;
    }
}

}  // namespace outrider::filters
