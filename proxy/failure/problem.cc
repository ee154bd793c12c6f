#include "proxy/failure/problem.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/http/message.h"

namespace outrider::proxy {

using filters::Flag;

Problem problem_for(Failure failure) {
    switch (failure) {
        case Failure::kNoRoute:
            return {404, "destination_not_found", "No route matches this request.", Flag::kNR};
        case Failure::kNoVersion:
            return {503, "proxy_configuration_error",
                    "This sidecar cannot serve its service's version; `outrider ctl fleet` says why. "
                    "Nothing was done; send the request again.",
                    Flag::kUH, true};
        case Failure::kBadRequest:
        case Failure::kClientTooSlow:
        case Failure::kAmbiguousPath:
        case Failure::kTlsRequired:
        case Failure::kBodyTooLarge:
        case Failure::kFieldsTooLarge:
        case Failure::kTargetTooLong:
            return {400, "http_request_error", "The request is not valid HTTP.", Flag::kDPE};
        case Failure::kConnectMethod:
            return {501, "http_request_error", "The proxy does not support CONNECT.", Flag::kDPE};
        case Failure::kNoRangesKey:
            return {400, "http_request_error",
                    "The request lacks the key by which this route chooses a cluster.", Flag::kDPE};
        case Failure::kNoEndpoint:
            return {503, "destination_unavailable",
                    "The cluster has no usable endpoint: none is known, or all are unhealthy or ejected.",
                    Flag::kUH, true};
        case Failure::kConnectRefused:
            return {502, "connection_refused", "The upstream refused the connection.", Flag::kUF};
        case Failure::kNoResources:
            return {503, "connection_limit_reached",
                    "The proxy has no file descriptor, port or memory for a connection to the upstream.",
                    Flag::kOM, true};
        case Failure::kConnectTimeout:
            return {504, "connection_timeout", "The upstream did not accept the connection in time.",
                    Flag::kUF};
        case Failure::kTlsProtocol:
            return {502, "tls_protocol_error", "The TLS handshake with the upstream failed.", Flag::kUF};
        case Failure::kTlsCertificate:
            return {502, "tls_certificate_error", "The upstream's certificate was refused.", Flag::kUF};
        case Failure::kTlsAlert:
            return {502, "tls_alert_received", "The upstream refused the TLS handshake.", Flag::kUF};
        case Failure::kCallerNotAllowed:
            return {403, "http_request_denied", "This route does not allow the caller.", {}};
        case Failure::kUpstreamReset:
            return {502, "connection_terminated", "The upstream closed the connection before responding.",
                    Flag::kUC};
        case Failure::kUpstreamIncomplete:
            return {502, "http_response_incomplete", "The upstream's response broke off.", Flag::kUC};
        case Failure::kUpstreamProtocol:
            return {502, "http_protocol_error", "The upstream's response is not valid HTTP.", Flag::kUPE};
        case Failure::kUpstreamTimeout:
            return {504, "connection_read_timeout", "The upstream did not respond in time.", Flag::kUT};
        case Failure::kRouteTimeout:
            return {504, "http_response_timeout",
                    "The exchange did not end within the route's timeout or the caller's deadline.",
                    Flag::kUT};
        case Failure::kTooManyConnections:
            return {503, "connection_limit_reached", "Too many connections.", Flag::kOM, true};
        case Failure::kTooManyRequests:
            return {503, "connection_limit_reached", "The cluster's limit of requests in flight is reached.",
                    Flag::kUO, true};
        case Failure::kTooManyPending:
            return {503, "connection_limit_reached", "Too many requests wait for the cluster already.",
                    Flag::kUO, true};
        case Failure::kRateLimited:
            return {429, "http_request_denied", "The rate limit of this route is exceeded.", Flag::kRL, true};
        case Failure::kShed:
            return {503, "connection_limit_reached",
                    "The route's adaptive limit of requests in flight is reached.", Flag::kUO, true};
        case Failure::kFaultInjected:
            return {503, "http_request_denied", "A fault that the configuration injects.", Flag::kFI};
        case Failure::kDeadlinePassed:
            return {504, "http_response_timeout", "The caller's deadline had passed already.", Flag::kUT};
        case Failure::kLoop:
            return {502, "proxy_loop_detected",
                    "The request has passed this proxy many times: a route loops back to it.", Flag::kDPE};
        case Failure::kWriteTimeout:
            return {504, "connection_write_timeout", "The upstream did not take the request in time.",
                    Flag::kUT};
        case Failure::kHeadTooLarge:
            return {431, "http_request_error", "The header fields are larger than the upstream accepts.",
                    Flag::kDPE};
        case Failure::kRetryRefused:
            return {502, "connection_terminated",
                    "An attempt may have taken effect, and the next attempt was not executed.", Flag::kUC};
        case Failure::kInternal:
            return {500,
                    "proxy_internal_error",
                    "The request met a bug in outrider; its log has the details.",
                    {}};
        case Failure::kStreamEnded:
            return {503,
                    "connection_terminated",
                    "The proxy ended this stream for a restart; connect again.",
                    {}};
        case Failure::kPausedTooLong:
            return {503, "destination_unavailable",
                    "The application's restart takes too long. Nothing was done; send the request again.",
                    Flag::kUH, true};
        case Failure::kOtherService:
            return {
                421,
                "http_request_denied",
                "Outrider-Service names another service than this sidecar's node.service. Nothing was done.",
                {}};
        case Failure::kOnlyOtherService:
            return {503, "destination_unavailable",
                    "The endpoint's sidecar belongs to another service, or requires TLS. Nothing was done. "
                    "If this lasts, correct node.address of the called service, or cluster.tls.",
                    Flag::kUH, true};
        case Failure::kMisdirected:
            return {421, "destination_unavailable", "This member of the group does not lead.", Flag::kNL};
        case Failure::kWrongMember:
            return {421, "http_request_denied",
                    "The Outrider-Member field matches no leadership group of this listener.", Flag::kDPE};
        case Failure::kNotLeading:
        case Failure::kNoLeader:
            return {503, "destination_unavailable",
                    "No member of the group leads. Nothing was done; send the request again.", Flag::kNL,
                    true};
        case Failure::kLeaderLost:
            return {502, "connection_terminated",
                    "The leader was lost while it worked on the request, which may have taken effect.",
                    Flag::kLL};
        case Failure::kReaderBehind:  // only aborts a started response
            return {504, "connection_write_timeout", "The client read a shared response too slowly.",
                    Flag::kDPE};
        case Failure::kBatchMember:
            return {400, "http_request_error", "The body cannot be a part of a batch.", {}};
        case Failure::kBatchMemberTooLarge:
            return {413, "http_request_error", "The body is larger than a batch may be.", {}};
        case Failure::kBatchFull:
            return {503, "connection_limit_reached", "Too many requests wait for a batch already.", Flag::kUO,
                    true};
        case Failure::kBatchResponse:
            return {502, "http_protocol_error", "The response to the batch cannot be split.", Flag::kUPE};
        case Failure::kBatchRefused:
            return {502, "http_protocol_error",
                    "The server refused a batch of several requests, and may have stored a part of it. This "
                    "request may have taken effect, and was not sent again.",
                    Flag::kUPE};
        case Failure::kKeyMissing:
            return {400,
                    "http_request_error",
                    "This route requires an idempotency key.",
                    Flag::kDPE,
                    false,
                    "urn:outrider:idempotency:missing"};
        case Failure::kKeyMalformed:
            return {400,
                    "http_request_error",
                    "The idempotency key is malformed.",
                    Flag::kDPE,
                    false,
                    "urn:outrider:idempotency:malformed"};
        case Failure::kKeyReused:
            return {422,
                    "http_request_error",
                    "The idempotency key was used with another request (method, target, content type, body "
                    "or partition). "
                    "That request may have taken effect: look it up before you use a new key.",
                    Flag::kIM,
                    false,
                    "urn:outrider:idempotency:reused"};
        case Failure::kKeyOtherCredentials:
            return {409,
                    "http_request_error",
                    "This request was already sent with this idempotency key, but with other credentials, by "
                    "another caller or to another host. The first copy may have taken effect; this one was "
                    "not executed. Look the operation up; do "
                    "not use a new key.",
                    Flag::kIC,
                    false,
                    "urn:outrider:idempotency:other-credentials",
                    grpc::Code::kFailedPrecondition};
        case Failure::kKeyInFlight:
            return {409,
                    "http_request_error",
                    "The first request with this idempotency key is in flight. Retry with the same key.",
                    Flag::kIC,
                    true,
                    "urn:outrider:idempotency:in-flight"};
        case Failure::kKeyWaitedTooLong:
            return {409,
                    "http_request_error",
                    "The first request with this idempotency key is still in flight, and the wait for its "
                    "response has ended. Retry with the same key.",
                    Flag::kIC,
                    true,
                    "urn:outrider:idempotency:in-flight"};
        case Failure::kKeyDeliveryOpen:
            // Some senders take a 409 as final and drop the event. All of them retry a 503.
            return {503,
                    "destination_unavailable",
                    "An earlier delivery with this key is in flight, or was cut. Deliver the event again.",
                    Flag::kIC,
                    true,
                    "urn:outrider:idempotency:in-flight"};
        case Failure::kKeyDone:
            return {409,
                    "http_request_error",
                    "The first request with this key completed; its response was not stored.",
                    Flag::kIC,
                    false,
                    "urn:outrider:idempotency:done",
                    grpc::Code::kFailedPrecondition};
        case Failure::kKeyUnknownAborted:
            return {409,
                    "http_request_error",
                    "Whether the first request with this idempotency key took effect is not known: the "
                    "exchange with the application broke off. Look the operation up; do not use a new key. "
                    "The operator can record the outcome with `outrider keys resolve`.",
                    Flag::kIC,
                    false,
                    "urn:outrider:idempotency:unknown",
                    grpc::Code::kFailedPrecondition};
        case Failure::kKeyUnknownLost:
            return {409,
                    "http_request_error",
                    "Whether the first request with this idempotency key took effect is not known: its "
                    "sidecar was lost before the response, or the application did not mark its transaction. "
                    "Look the operation up; do not use a new key. "
                    "The operator can record the outcome with `outrider keys resolve`.",
                    Flag::kIC,
                    false,
                    "urn:outrider:idempotency:unknown",
                    grpc::Code::kFailedPrecondition};
        case Failure::kKeyBodyTooLarge:
            return {413,
                    "http_request_error",
                    "The body is larger than a request with an idempotency key may have.",
                    Flag::kDPE,
                    false,
                    "urn:outrider:idempotency:too-large"};
        case Failure::kKeyBodiesHeld:
            return {503,
                    "connection_limit_reached",
                    "Too many bytes of requests with idempotency keys are held already.",
                    Flag::kOM,
                    true,
                    "urn:outrider:idempotency:busy"};
        case Failure::kKeyStoreFull:
            return {
                503,  "destination_unavailable",       "The store of idempotency keys is full.", Flag::kIS,
                true, "urn:outrider:idempotency:store"};
        case Failure::kKeyStoreFailed:
            return {503,
                    "destination_unavailable",
                    "The store of idempotency keys is not available. Retry with the same key.",
                    Flag::kIS,
                    true,
                    "urn:outrider:idempotency:store"};
    }
    return {};
}

Failure failure_for_bad_request(int status) {
    if (status == 408) return Failure::kClientTooSlow;
    if (status == 413) return Failure::kBodyTooLarge;
    if (status == 414) return Failure::kTargetTooLong;
    if (status == 431) return Failure::kFieldsTooLarge;
    return status == 503 ? Failure::kTooManyConnections : Failure::kBadRequest;
}

bool proxy_asks_for_retry(const http::ResponseHead& head) {
    return head.find("Retry-After") != nullptr &&
           head.value_of("Proxy-Status").find("; error=") != std::string_view::npos;
}

bool says_not_executed(Failure failure) {
    const Problem problem = problem_for(failure);
    // UF marks the failures to connect.
    return problem.retry_after || problem.flags.has(Flag::kUF) || failure == Failure::kHeadTooLarge;
}

std::string problem_json(const ProblemDocument& document) {
    std::string out = "{\"type\":\"";
    append_json_escaped(out, document.type.empty() ? std::string_view("about:blank") : document.type);
    out += "\",\"title\":\"";
    append_json_escaped(out, http::reason_phrase(document.status));
    out += "\",\"status\":" + std::to_string(document.status) + ",\"detail\":\"";
    append_json_escaped(out, document.detail);
    const auto member = [&out](std::string_view name, std::string_view value) {
        if (value.empty()) return;
        out += "\",\"";
        out += name;
        out += "\":\"";
        append_json_escaped(out, value);
    };
    member("settings", document.settings);
    member("request_id", document.request_id);
    member("policy", document.policy);
    member("key", document.key);
    if (!document.with_error) return out + "\"}\n";
    out += "\",\"error\":{\"message\":\"";
    append_json_escaped(out, document.detail);
    member("code", document.type);
    out += "\"}}\n";
    return out;
}

namespace {

// sf-string (RFC 8941 section 3.3.3): printable ASCII, quotes and backslashes escaped.
void append_sf_string(std::string& out, std::string_view s) {
    out += '"';
    for (const char c : s) {
        if (c < 0x20 || c == 0x7F) continue;
        if (c == '"' || c == '\\') out += '\\';
        out += c;
    }
    out += '"';
}

}  // namespace

std::string proxy_status(std::string_view node, std::string_view error, std::string_view details) {
    std::string out;
    const auto alpha = [](char c) { return ascii_lower(c) >= 'a' && ascii_lower(c) <= 'z'; };
    const bool token =
        !node.empty() && alpha(node.front()) && std::all_of(node.begin(), node.end(), [&](char c) {
            return alpha(c) || ascii_digit(c) || c == '-' || c == '.' || c == '_';
        });
    if (token) {
        out += node;
    } else {
        append_sf_string(out, node);
    }
    if (!error.empty()) {
        out += "; error=";
        out += error;
    }
    if (!details.empty()) {
        out += "; details=";
        append_sf_string(out, details);
    }
    return out;
}

}  // namespace outrider::proxy
