#include "proxy/upstream/probe.h"

#include <utility>

#include "base/http/field_names.h"
#include "base/http/grpc.h"
#include "filters/policy/attempt_result.h"

namespace outrider::proxy {

namespace {
constexpr std::uint64_t kProbeBodyMax = 64 * 1024;

const char* probe_reason_for(http::ClientError error) {
    switch (error) {
        case http::ClientError::kConnectRefused:
            return "connection refused";
        case http::ClientError::kLocal:
            return "no resources for a connection";
        case http::ClientError::kConnectTimeout:
        case http::ClientError::kReadTimeout:
        case http::ClientError::kWriteTimeout:
            return "no response in time";
        case http::ClientError::kTlsProtocol:
        case http::ClientError::kTlsCertificate:
        case http::ClientError::kTlsAlert:
            return "TLS handshake failed";
        case http::ClientError::kReset:
            return "closed before the response";
        case http::ClientError::kIncomplete:
            return "the response broke off";
        case http::ClientError::kHeadTooLarge:
            return "the head of the check is too large";
        case http::ClientError::kProtocol:
            return "the response is not valid HTTP";
    }
    return "failed";
}

// HealthCheckRequest of grpc/health/v1/health.proto has one field, the name. The configuration keeps its
// length within one byte.
std::string health_check_request(const std::string& service) {
    std::string body;
    grpc::append_message(
        body, service.empty() ? "" : std::string{'\x0A', static_cast<char>(service.size())} + service);
    return body;
}

// HealthCheckResponse has one field, too, and SERVING is 1.
bool says_serving(std::string_view body) {
    return grpc::take_message(body, kProbeBodyMax).bytes.starts_with("\x08\x01");
}

struct ProbeOutcome {
    ProbeResult result = ProbeResult::kPassed;
    std::string reason{};
};

ProbeOutcome judge_failed_probe(const http::FetchFailure& failure) {
    using Kind = http::FetchFailure::Kind;
    if (failure.kind == Kind::kBodyTooLarge) return {ProbeResult::kFailed, "a body of more than 64 KiB"};
    if (failure.kind != Kind::kConnection) return {ProbeResult::kFailed, failure.reason};
    const http::ClientError error = failure.connection.error;
    std::string reason = probe_reason_for(error);
    if (error == http::ClientError::kProtocol || failure.connection.is_tls_error())
        reason += ": " + failure.reason;
    return {error == http::ClientError::kConnectRefused ? ProbeResult::kRefused
            : error == http::ClientError::kLocal        ? ProbeResult::kUnknown
                                                        : ProbeResult::kFailed,
            std::move(reason)};
}

ProbeOutcome judge_probe(const http::FetchResult& response, config::HealthKind kind) {
    if (response.failure) return judge_failed_probe(*response.failure);
    if (const int status = response.head.status; status >= 300)
        return {ProbeResult::kFailed,
                "status " + std::to_string(status) + (status < 400 ? ", a redirect" : "")};
    if (kind != config::HealthKind::kGrpc) return {};
    // A call that fails at once has its code in the head, and no message.
    const grpc::Code code = grpc::code_of(response.head)
                                .value_or(grpc::code_of(response.trailers).value_or(grpc::Code::kUnknown));
    if (code != grpc::Code::kOk)
        return {ProbeResult::kFailed, "grpc-status " + std::string(grpc::code_text(code))};
    if (!says_serving(response.body)) return {ProbeResult::kFailed, "the status is not SERVING"};
    return {};
}

// Without `stay_open`, an accepted connection passes even if the server has already closed it.
ProbeOutcome judge_tcp_probe(const http::FetchResult& result, Duration stay_open) {
    if (!result.failure) return {};
    if (result.failure->kind == http::FetchFailure::Kind::kConnection) {
        const http::ClientError error = result.failure->connection.error;
        // An HTTP/2 server sends its preface before any request.
        if (error == http::ClientError::kProtocol) return {};
        if (error == http::ClientError::kReset && stay_open == Duration(0)) return {};
    }
    if (const char* const reason = refusal_reason(*result.failure)) return {ProbeResult::kRefused, reason};
    return judge_failed_probe(*result.failure);
}

}  // namespace

const char* refusal_reason(const http::FetchFailure& failure) {
    if (failure.kind != http::FetchFailure::Kind::kConnection) return nullptr;
    if (failure.connection.error == http::ClientError::kConnectRefused) return "connection refused";
    return failure.connection.error == http::ClientError::kReset
               ? "accepts connections and closes them at once"
               : nullptr;
}

http::Fetch start_probe(uv::Loop& loop, const config::HealthSettings& settings,
                        const EndpointAddress& endpoint, config::Protocol protocol, ProbeDone done) {
    http::FetchTarget target{endpoint.address, endpoint.tls};
    http::FetchRequest request{.authority = !settings.host.empty()       ? settings.host
                                            : endpoint.address.is_unix() ? "localhost"
                                                                         : endpoint.id,
                               .fields = "User-Agent: outrider-health\r\n",
                               .timeout = settings.timeout,
                               .body_bytes_max = kProbeBodyMax};
    switch (settings.kind) {
        case config::HealthKind::kTcp:
            target.tls.offer = tls::Offer::kBoth;  // gRPC servers may refuse HTTP/1.1
            request.connect_only = true;
            // A TLS handshake already shows that the application is behind the port.
            if (endpoint.health->unhealthy() && endpoint.tls.mode == tls::Mode::kOff)
                request.stay_open = policy::kProbeTime;
            break;
        case config::HealthKind::kHttp:
            target.http2 = protocol == config::Protocol::kHttp2;
            request.path = settings.path;
            request.fields += "Accept: */*\r\nConnection: close\r\n";
            break;
        case config::HealthKind::kGrpc:
            target.http2 = true;
            request.method = "POST";
            request.path = "/grpc.health.v1.Health/Check";
            request.fields += "Content-Type: application/grpc\r\nTE: trailers\r\n";
            request.body = health_check_request(settings.service);
            break;
    }
    http::FetchSink sink;
    sink.on_head = [](const http::ResponseHead& head) {
        return head.status < 300 ? http::FetchStep::kContinue : http::FetchStep::kStop;
    };
    sink.on_done = [kind = settings.kind, stay_open = request.stay_open,
                    report = std::move(done)](const http::FetchResult& response) {
        const ProbeOutcome outcome = kind == config::HealthKind::kTcp ? judge_tcp_probe(response, stay_open)
                                                                      : judge_probe(response, kind);
        report(outcome.result, outcome.reason, std::string(response.head.value_of(http::kAppliedField)));
    };
    return http::fetch(loop, std::move(target), std::move(request), std::move(sink));
}

}  // namespace outrider::proxy
