#include "proxy/request/classify.h"

#include <optional>

#include "base/http/grpc.h"
#include "filters/limits/deadline.h"
#include "filters/retry/retry.h"
#include "proxy/request/request.h"

namespace outrider::proxy {

ErrorClass classify_error(http::ClientError error) {
    using End = filters::AttemptEnd;
    using Outcome = AttemptOutcome;
    switch (error) {
        case http::ClientError::kConnectRefused:
            return {End::kConnectFailed, Failure::kConnectRefused, Outcome::kConnectFailed,
                    "connection refused"};
        case http::ClientError::kLocal:
            return {End::kNoResources, Failure::kNoResources, Outcome::kConnectFailed,
                    "no resources for a connection"};
        case http::ClientError::kConnectTimeout:
            return {End::kConnectFailed, Failure::kConnectTimeout, Outcome::kConnectTimeout,
                    "no connection in time"};
        case http::ClientError::kTlsProtocol:
            return {End::kHandshakeFailed, Failure::kTlsProtocol, Outcome::kConnectFailed,
                    "TLS handshake failed"};
        case http::ClientError::kTlsCertificate:
            return {End::kHandshakeRefused, Failure::kTlsCertificate, Outcome::kConnectFailed,
                    "TLS handshake failed"};
        case http::ClientError::kTlsAlert:
            return {End::kHandshakeRefused, Failure::kTlsAlert, Outcome::kConnectFailed,
                    "TLS handshake failed"};
        case http::ClientError::kReset:
            return {End::kReset, Failure::kUpstreamReset, Outcome::kReset,
                    "connection closed before the response"};
        case http::ClientError::kIncomplete:
            return {End::kOther, Failure::kUpstreamIncomplete, Outcome::kIncomplete, "response truncated"};
        case http::ClientError::kHeadTooLarge:
            return {End::kHeadTooLarge, Failure::kHeadTooLarge, Outcome::kRefused,
                    "request headers too large"};
        case http::ClientError::kProtocol:
            return {End::kOther, Failure::kUpstreamProtocol, Outcome::kProtocolError,
                    "response is not valid HTTP"};
        case http::ClientError::kReadTimeout:
            return {End::kTimeout, Failure::kUpstreamTimeout, Outcome::kTimeout, "no response in time"};
        case http::ClientError::kWriteTimeout:
            return {End::kTimeout, Failure::kWriteTimeout, Outcome::kTimeout, "request not accepted in time"};
    }

    return {End::kOther, Failure::kUpstreamReset, Outcome::kReset, "failed"};
}

filters::AttemptResult classify_failure(const http::ClientFailure& failure) {
    // A connect error counts as "not sent" even if the request was written. With TLS 1.3, the server's
    // rejection of the client certificate arrives only after the request was written, but the server has not
    // read the request.
    const bool sent = failure.request_sent && !failure.is_connect_error();
    filters::Delivery delivery = sent ? filters::Delivery::kMaybeExecuted : filters::Delivery::kNotSent;
    if (failure.unprocessed) delivery = filters::Delivery::kUnprocessed;

    return {.end = classify_error(failure.error).end,
            .delivery = delivery,
            .reused = failure.reused,
            .returned = failure.returned,
            .stream_refused = failure.unprocessed && sent,
            .probe = failure.closed_new_connection ? filters::Probe::kPending : filters::Probe::kNone};
}

int effective_status(const Request& request, const http::ResponseHead& head) {
    const std::optional<grpc::Code> code = request.context.grpc ? grpc::code_of(head) : std::nullopt;
    return code ? grpc::status_for(*code) : head.status;
}

filters::AttemptResult classify_response(const Request& request, const http::ResponseHead& head,
                                         WallTime now) {
    filters::AttemptResult result{.end = filters::AttemptEnd::kStatus,
                                  .status = effective_status(request, head)};
    result.proxy_refusal = (head.status == 503 || head.status == 429) && proxy_asks_for_retry(head);

    // RFC 9209 section 2.3 defines these errors.
    const std::string_view proxy_error = head.value_of("Proxy-Status");
    result.replica_down = proxy_error.find("; error=connection_refused") != std::string_view::npos ||
                          proxy_error.find("; error=destination_unavailable") != std::string_view::npos;

    const http::FieldRef* const retry_after = head.find("Retry-After");
    const std::optional<grpc::Code> code = request.context.grpc ? grpc::code_of(head) : std::nullopt;
    const bool not_executed = request.owns_key()
                                  ? request.not_executed(head.status, retry_after != nullptr, code)
                                  : result.proxy_refusal;
    if (not_executed) result.delivery = filters::Delivery::kUnprocessed;

    const http::FieldRef* const pushback =
        request.context.grpc ? head.find("grpc-retry-pushback-ms") : nullptr;
    if (pushback != nullptr) {
        // A negative or malformed pushback forbids a retry (gRFC A6).
        result.retry_after = filters::parse_deadline_ms(head.value(*pushback));
        result.forbids_retry = !result.retry_after;
    } else if (retry_after != nullptr) {
        result.retry_after = filters::parse_retry_after(head.value(*retry_after), now);
    }

    return result;
}

}  // namespace outrider::proxy
