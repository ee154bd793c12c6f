#include "proxy/failure/hint.h"

namespace outrider::proxy {

namespace {

constexpr std::string_view kReadItsLog = "Read the application's log.";
constexpr std::string_view kRaiseLimit = "Add capacity, or raise the limit.";
constexpr std::string_view kRaiseTimeout = "Find out why the application is slow, or raise the timeout.";
constexpr std::string_view kRaiseSize = "If such requests are genuine, raise the limit.";
constexpr std::string_view kCheckTls = "Compare the TLS settings of both ends.";
constexpr std::string_view kListLeaders = "Run `outrider ctl leadership list`.";
constexpr std::string_view kResolveKeys = "Run `outrider keys list --state unknown`, and resolve the keys.";

Cure excused(std::string_view cause, std::string_view settings = {}) {
    return {cause, settings, {}, true};
}

}  // namespace

// The switch has no default, so a new Failure does not compile without its cure.
Cure cure_for(Failure failure) {
    using enum Failure;
    switch (failure) {
        case kNoRoute:
            return {"no route matched", "route.match", "Compare the requests with the routes."};
        case kNoVersion:
            return {"the sidecar cannot serve its service's version", {}, "`outrider ctl fleet` says why."};
        case kBadRequest:
            return excused("the request is not valid HTTP");
        case kConnectMethod:
            return excused("CONNECT is not supported");
        case kClientTooSlow:
            return excused("the client sent its request too slowly",
                           "listener.header_timeout, listener.body_idle_timeout, listener.min_body_rate");
        case kAmbiguousPath:
            return {"the path has several readings", "listener.normalize_path",
                    "If such requests are genuine, choose how paths are read."};
        case kTlsRequired:
            return {"the client did not use the TLS that the listener requires", "listener.tls", kCheckTls};
        case kBodyTooLarge:
            return {"the body is too large", "listener.max_body_bytes", kRaiseSize};
        case kFieldsTooLarge:
            return {"the header fields are too large or too many",
                    "listener.max_header_bytes, listener.max_headers", kRaiseSize};
        case kTargetTooLong:
            return {"the target is too long", "listener.max_target_bytes", kRaiseSize};
        case kNoRangesKey:
            return {"the request lacks the key that chooses its shard", "route.ranges.key",
                    "Compare the key with what the clients send."};
        case kNoEndpoint:
            return {"no endpoint was usable", "cluster.endpoints, cluster.discover, cluster.health",
                    "Look at the cluster's endpoints."};
        case kConnectRefused:
            return {"connection refused", "cluster.endpoints",
                    "Start the application, or correct the endpoint's address."};
        case kNoResources:
            return {"no file descriptor, port or memory was left", "cluster.limits.max_connections",
                    "Raise the process's limit of open files, or open fewer connections."};
        case kConnectTimeout:
            return {"no connection in time", "cluster.connect_timeout",
                    "Look at the network to the endpoint, or raise the timeout."};
        case kTlsProtocol:
            return {"the TLS handshake with the endpoint failed", "cluster.tls", kCheckTls};
        case kTlsCertificate:
            return {"the endpoint's certificate was refused", "cluster.server_name, cluster.ca, tls.ca",
                    kCheckTls};
        case kTlsAlert:
            return {"the endpoint refused the TLS handshake", "cluster.tls, tls.certificate", kCheckTls};
        case kCallerNotAllowed:
            return {"the caller is not allowed", "route.callers", "If the caller is genuine, allow it."};
        case kUpstreamReset:
            return {"the endpoint closed the connection", {}, kReadItsLog};
        case kUpstreamIncomplete:
            return {"the endpoint's response broke off", {}, kReadItsLog};
        case kUpstreamProtocol:
            return {"the endpoint broke the protocol", "cluster.protocol, cluster.tls",
                    "Compare the cluster's protocol with what the endpoint speaks."};
        case kUpstreamTimeout:
            return {"the endpoint did not respond in time",
                    "cluster.read_timeout, route.retry.per_try_timeout", kRaiseTimeout};
        case kWriteTimeout:
            return {"the endpoint did not read the request in time", "cluster.read_timeout", kRaiseTimeout};
        case kRouteTimeout:
            return {"the route's timeout or the caller's deadline passed", "route.timeout", kRaiseTimeout};
        case kTooManyConnections:
            return {"too many connections or waiting bytes", "runtime.max_connections", kRaiseLimit};
        case kTooManyRequests:
            return {"too many requests were in flight", "cluster.limits.max_requests", kRaiseLimit};
        case kTooManyPending:
            return {"too many requests waited", "cluster.limits.max_pending", kRaiseLimit};
        case kRateLimited:
            return {"the rate limit was exceeded", "route.rate_limit.rate, route.rate_limit.burst",
                    "Slow the clients down, or raise the limit."};
        case kShed:
            return {"the adaptive limit was reached", "route.concurrency.min, route.concurrency.max",
                    kRaiseLimit};
        case kFaultInjected:
            return {"a fault was injected", "route.fault", "Remove the fault when the experiment is over."};
        case kDeadlinePassed:
            return {"the caller's deadline had passed", {}, "Look for the delay before this sidecar."};
        case kLoop:
            return {"the request went in a loop", "cluster.endpoints",
                    "Point the cluster at the application, not at a listener of this sidecar."};
        case kHeadTooLarge:
            return {
                "the header fields are too large for the endpoint", {}, "Raise the endpoint's own limit."};
        case kRetryRefused:
            return {"an attempt failed, and the retry was refused", {}, kReadItsLog};
        case kInternal:
            return {"a bug in outrider", {}, "Report the error in outrider's log."};
        case kStreamEnded:
            return excused("a drain or a pause ended the stream");
        case kPausedTooLong:
            return {
                "the application's restart took too long", {}, "Look at the command of `outrider pause`."};
        case kOtherService:
            return excused("the request was meant for another service", "node.service");
        case kOnlyOtherService:
            return {"the endpoint was of another service, or required TLS", "node.address, cluster.tls",
                    "If this lasts, correct node.address of the called service, or cluster.tls."};
        case kMisdirected:
            return excused("a member forwarded to this sidecar, which does not lead");
        case kWrongMember:
            return {"a member of another group, or with another secret, called", "leadership.NAME.secret",
                    "Give all members the same group and secret."};
        case kNotLeading:
        case kNoLeader:
            return {"no leader was known", "leadership.NAME.hold", kListLeaders};
        case kLeaderLost:
            return {"the leader was lost", {}, kListLeaders};
        case kReaderBehind:
            return excused("the client read a shared response too slowly", "route.collapse");
        case kBatchMember:
            return {"the body does not fit the batch's format", "route.batch.format",
                    "Compare the format with what the clients send."};
        case kBatchMemberTooLarge:
            return {"the body is larger than a batch", "route.batch.max_bytes", kRaiseSize};
        case kBatchFull:
            return {"too many requests waited for a batch",
                    "route.batch.max_items, route.batch.max_in_flight",
                    "Add capacity, or send more or larger batches."};
        case kBatchResponse:
            return {"the response to the batch cannot be split", "route.batch.format, route.batch.results",
                    "Compare the format with what the application sends. The items may have taken effect."};
        case kBatchRefused:
            return {"the server refused a batch, and may have stored a part of it", "route.batch",
                    "Find the client that sends bad items. If a setting could spare the other clients, the "
                    "502's body names it and its condition."};
        case kKeyMissing:
            return {"the idempotency key is missing", "route.idempotency.require, route.idempotency.key",
                    "Make the clients send a key."};
        case kKeyMalformed:
            return {"the idempotency key is malformed", "route.idempotency.syntax, route.idempotency.key",
                    "Compare the route's key with what the clients send."};
        case kKeyReused:
            return excused("the idempotency key was used with another request");
        case kKeyOtherCredentials:
            return excused("the idempotency key was used with other credentials", "route.idempotency.scope");
        case kKeyInFlight:
            return excused("the first request with the key was in flight", "route.idempotency.in_flight");
        case kKeyWaitedTooLong:
            return excused("the first request with the key took too long", "route.idempotency.wait_timeout");
        case kKeyDeliveryOpen:
            return excused("an earlier delivery with the key was still open", "route.idempotency.in_flight");
        case kKeyDone:
            return excused("the key's response was not stored", "route.idempotency.max_response");
        case kKeyUnknownAborted:
        case kKeyUnknownLost:
            return {"the key's outcome is unknown", "route.idempotency.on_unknown", kResolveKeys};
        case kKeyBodyTooLarge:
            return {"the body is too large for a key", "route.idempotency.max_request", kRaiseSize};
        case kKeyBodiesHeld:
            return {"too many bytes of requests with keys were held", "route.idempotency.max_request",
                    "Give the sidecar more memory, or accept only smaller bodies."};
        case kKeyStoreFull:
            return {"the store of keys is full", "store.NAME.max_memory, route.idempotency.window",
                    "Enlarge the store, or shorten the window."};
        case kKeyStoreFailed:
            return {"the store of keys failed", "route.idempotency.on_store_error", "Repair the store."};
    }
    return {};
}

}  // namespace outrider::proxy
