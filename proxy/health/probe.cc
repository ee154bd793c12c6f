#include "proxy/health/probe.h"

#include <algorithm>
#include <utility>

#include <fmt/ranges.h>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "base/http/grpc.h"
#include "base/http/service_field.h"
#include "filters/retry/attempt_result.h"
#include "proxy/health/cluster_health.h"
#include "proxy/health/endpoint_id.h"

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
            return "the response was truncated";
        case http::ClientError::kHeadTooLarge:
            return "the health check's headers are too large";
        case http::ClientError::kProtocol:
            return "the response is not valid HTTP";
    }
    return "failed";
}

// Encodes a HealthCheckRequest (grpc/health/v1/health.proto) by hand: the tag of its only field, a length,
// and the service's name. Validation ensures that the length fits into one byte.
std::string health_check_request(const std::string& service) {
    std::string body;
    grpc::append_message(
        body, service.empty() ? "" : std::string{'\x0A', static_cast<char>(service.size())} + service);
    return body;
}

// The two bytes are the tag of HealthCheckResponse's only field, and the value SERVING.
bool says_serving(std::string_view body) {
    return grpc::take_message(body, kProbeBodyMax).bytes.starts_with("\x08\x01");
}

// Searches a body of any size for a string, keeping only the last bytes, in which a match could still begin.
class BodySearch {
  public:
    explicit BodySearch(std::string text) : text_(std::move(text)), found_(text_.empty()) {}

    // Keeps reading after a match unless the body is large, because servers log a client that disconnects
    // early.
    http::FetchStep read(std::string_view piece) {
        bytes_ += piece.size();
        found_ = found_ || tail_.append(piece).find(text_) != std::string::npos;
        tail_.erase(0, tail_.size() - std::min(tail_.size(), text_.size()));
        return found_ && bytes_ > kProbeBodyMax ? http::FetchStep::kStop : http::FetchStep::kContinue;
    }
    bool found() const { return found_; }

  private:
    const std::string text_;
    std::string tail_;
    std::uint64_t bytes_ = 0;
    bool found_;
};

struct ProbeOutcome {
    ProbeResult result = ProbeResult::kPassed;
    std::string reason{};
};

ProbeOutcome evaluate_failed_probe(const http::FetchFailure& failure) {
    using Kind = http::FetchFailure::Kind;
    if (failure.kind == Kind::kDeadline) return {ProbeResult::kTimedOut, failure.reason};
    if (failure.kind != Kind::kConnection) return {ProbeResult::kFailed, failure.reason};
    const http::ClientError error = failure.connection.error;
    std::string reason = probe_reason_for(error);
    if (error == http::ClientError::kProtocol || failure.connection.is_tls_error())
        reason += ": " + failure.reason;
    if (error == http::ClientError::kConnectRefused) return {ProbeResult::kRefused, std::move(reason)};
    if (error == http::ClientError::kLocal) return {ProbeResult::kUnknown, std::move(reason)};
    return {ProbeResult::kFailed, std::move(reason)};
}

bool is_expected(int status, const config::HealthSettings& settings) {
    const std::string exact = std::to_string(status);
    const std::string status_class = std::to_string(status / 100) + "xx";
    return std::ranges::any_of(settings.expect_status, [&](const std::string& entry) {
        return entry == exact || entry == status_class;
    });
}

ProbeOutcome evaluate_probe(const http::FetchResult& response, const config::HealthSettings& settings,
                            bool has_text) {
    if (response.failure) return evaluate_failed_probe(*response.failure);
    // A TCP probe sends a request only to find out whether another service has taken over the address. The
    // caller has already handled that case, so any response passes.
    if (settings.kind == config::HealthKind::kTcp) return {};
    if (const int status = response.head.status; !is_expected(status, settings))
        return {ProbeResult::kFailed,
                fmt::format("status {}{}; expected {}", status, status / 100 == 3 ? ", a redirect" : "",
                            fmt::join(settings.expect_status, " or "))};
    if (!has_text) return {ProbeResult::kFailed, "the body does not contain the expect_body string"};
    if (settings.kind != config::HealthKind::kGrpc) return {};
    // A gRPC call that fails immediately has its status code in the response headers, and has no message.
    const grpc::Code code = grpc::code_of(response.head)
                                .value_or(grpc::code_of(response.trailers).value_or(grpc::Code::kUnknown));
    if (code != grpc::Code::kOk)
        return {ProbeResult::kFailed, "grpc-status " + std::string(grpc::code_text(code))};
    if (!says_serving(response.body)) return {ProbeResult::kFailed, "the status is not SERVING"};
    return {};
}

// Without `stay_open`, an accepted connection passes even if the server has already closed it.
ProbeOutcome evaluate_tcp_probe(const http::FetchResult& result, Duration stay_open) {
    if (!result.failure) return {};
    if (result.failure->kind == http::FetchFailure::Kind::kConnection) {
        const http::ClientError error = result.failure->connection.error;
        // A protocol error means that the server sent bytes without being asked. That passes, because an
        // HTTP/2 server sends its preface before any request.
        if (error == http::ClientError::kProtocol) return {};
        if (error == http::ClientError::kReset && stay_open == Duration(0)) return {};
    }
    if (const char* const reason = refusal_reason(*result.failure)) return {ProbeResult::kRefused, reason};
    return evaluate_failed_probe(*result.failure);
}

std::string probe_authority(const config::HealthSettings& settings, const EndpointAddress& endpoint) {
    if (!settings.host.empty()) return settings.host;
    const bool is_public = !endpoint.public_authority.empty();
    if (endpoint.address.is_unix()) return is_public ? endpoint.public_authority : "localhost";
    if (settings.port == 0 || settings.port == endpoint.address.port())
        return is_public ? endpoint.public_authority : std::string(address_in(endpoint.id));
    return config::to_string(config::HostPort{is_public ? endpoint.tls.server_name : endpoint.address.ip(),
                                              static_cast<std::uint16_t>(settings.port)});
}

// Returns the configured `headers` as header lines, plus the default headers that they do not override.
std::string probe_fields(const config::HealthSettings& settings) {
    std::string fields;
    const auto add_default = [&](std::string_view name, std::string_view value) {
        if (std::ranges::none_of(settings.headers, [&](const auto& own) { return iequals(own.first, name); }))
            fields.append(name).append(": ").append(value).append("\r\n");
    };
    add_default("User-Agent", "outrider-health");
    if (settings.kind == config::HealthKind::kGrpc) {
        add_default("Content-Type", "application/grpc");
    } else {
        add_default("Accept", "*/*");
    }
    for (const auto& [name, value] : settings.headers)
        fields.append(name).append(": ").append(value).append("\r\n");
    return fields;
}

}  // namespace

const char* refusal_reason(const http::FetchFailure& failure) {
    if (failure.kind != http::FetchFailure::Kind::kConnection) return nullptr;
    if (failure.connection.error == http::ClientError::kConnectRefused) return "connection refused";
    return failure.connection.error == http::ClientError::kReset
               ? "accepts connections and closes them immediately"
               : nullptr;
}

bool checks_other_port(const config::HealthSettings& settings, const EndpointAddress& endpoint) {
    // After a reload, a cluster may still have a Unix socket endpoint from its previous settings.
    return settings.port != 0 && !endpoint.address.is_unix() && settings.port != endpoint.address.port();
}

http::Fetch start_probe(uv::Loop& loop, const config::HealthSettings& settings,
                        const EndpointAddress& endpoint, config::Protocol protocol, ProbeDone done) {
    http::FetchTarget target{endpoint.address, endpoint.tls};
    const bool other_port = checks_other_port(settings, endpoint);
    if (other_port)
        target.server = *uv::SocketAddress::to_connect(
            endpoint.address.is_localhost ? "localhost" : endpoint.address.ip(),
            static_cast<std::uint16_t>(settings.port));

    http::FetchRequest request{.authority = probe_authority(settings, endpoint),
                               .fields = probe_fields(settings),
                               .timeout = settings.timeout,
                               .body_bytes_max = kProbeBodyMax};
    const bool names_service = !endpoint.service.empty() && !other_port;
    if (names_service) request.fields += fmt::format("{}: {}\r\n", http::kServiceField, endpoint.service);

    switch (settings.kind) {
        case config::HealthKind::kTcp:
            if (names_service && endpoint.health->misdirected()) {
                request.method = "OPTIONS";
                request.path = "*";
                request.fields += "Max-Forwards: 0\r\nConnection: close\r\n";
                break;
            }
            // A leader is listed with and without certificates, and its listener may accept no key at all.
            if (target.tls.mode == tls::Mode::kSecret) target.tls = {};
            target.tls.offer = tls::Offer::kBoth;  // gRPC servers may refuse HTTP/1.1
            request.connect_only = true;
            // To recover, an endpoint that is down must not only accept the connection, but also keep it open
            // for a while. The reason is that a port forwarder accepts connections even if the service behind
            // it is down. With TLS this is unnecessary, because the handshake shows that the service is
            // there.
            if ((endpoint.health->unhealthy() || endpoint.health->cold()) &&
                target.tls.mode == tls::Mode::kOff && !other_port)
                request.stay_open = filters::kProbeTime;
            break;
        case config::HealthKind::kHttp:
            // The management port of a gRPC server seldom speaks HTTP/2.
            target.http2 = protocol == config::Protocol::kHttp2 && !other_port;
            request.path = settings.path;
            request.fields += "Connection: close\r\n";
            break;
        case config::HealthKind::kGrpc:
            target.http2 = true;
            request.method = "POST";
            request.path = "/grpc.health.v1.Health/Check";
            request.fields += "TE: trailers\r\n";
            request.body = health_check_request(settings.service);
            break;
    }

    http::FetchSink sink;
    sink.on_head = [settings](const http::ResponseHead& head) {
        return is_expected(head.status, settings) ? http::FetchStep::kContinue : http::FetchStep::kStop;
    };
    const auto search = std::make_shared<BodySearch>(settings.expect_body);
    if (settings.kind != config::HealthKind::kGrpc)
        sink.on_body = [search](std::string_view piece) { return search->read(piece); };
    sink.any_status = true;
    sink.on_done = [settings, search, names_service, connect_only = request.connect_only,
                    stay_open = request.stay_open, health = endpoint.health,
                    report = std::move(done)](const http::FetchResult& response) {
        if (names_service && http::is_service_refusal(response.head)) {
            report(ProbeResult::kRefused, std::string(http::service_refusal_reason(response.head)), {});
            return;
        }
        // While this probe was in flight, a request found a different service at this address. A connect-only
        // probe cannot tell which service is listening, so it must not make the endpoint healthy again.
        if (names_service && connect_only && health->misdirected()) {
            report(ProbeResult::kUnknown, {}, {});
            return;
        }
        const ProbeOutcome outcome = connect_only ? evaluate_tcp_probe(response, stay_open)
                                                  : evaluate_probe(response, settings, search->found());
        if (outcome.result == ProbeResult::kPassed && names_service && !connect_only &&
            !http::is_confirmed(response.head)) {
            report(ProbeResult::kRefused, http::kNotConfirmedReason, {});
            return;
        }
        report(outcome.result, outcome.reason, std::string(response.head.value_of(http::kAppliedField)));
    };
    return http::fetch(loop, std::move(target), std::move(request), std::move(sink));
}

}  // namespace outrider::proxy
