#include "proxy/upstream/probe.h"

#include <utility>

#include "base/http/grpc.h"
#include "base/http2/client_connection.h"

namespace outrider::proxy {

namespace {
constexpr std::uint64_t kProbeBodyMax = 64 * 1024;
constexpr std::size_t kProbeHeadMax = 64 * 1024;

http::ParserLimits probe_limits() {
    http::ParserLimits limits;
    limits.head_bytes_max = kProbeHeadMax;
    limits.fields_max = 200;
    return limits;
}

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

std::string reason_for_code(grpc::Code code) {
    return "grpc-status " + std::string(grpc::code_text(code));
}
}  // namespace

class Probe::Http2Connection final : private http2::ClientScratch, public http2::ClientConnection {
  public:
    explicit Http2Connection(Probe& probe) : ClientConnection(probe.loop_, *this), probe_(probe) {}
    ~Http2Connection() override { delete &probe_; }

  private:
    Probe& probe_;
};

Probe::Probe(uv::Loop& loop, http::ParserScratch& scratch, const config::HealthSettings& settings,
             const EndpointAddress& endpoint, std::string password, Done done, config::Protocol protocol)
    : loop_(loop),
      settings_(settings),
      host_(!settings.host.empty()       ? settings.host
            : endpoint.address.is_unix() ? "localhost"
                                         : endpoint.id),
      password_(std::move(password)),
      limits_(probe_limits()),
      done_(std::move(done)) {
    loop.schedule(*this, settings.timeout);
    const Duration later = settings.timeout + std::chrono::seconds(1);
    const bool connects_only = settings.kind == config::HealthKind::kTcp;
    if (!connects_only &&
        (settings.kind == config::HealthKind::kGrpc || protocol == config::Protocol::kHttp2)) {
        auto* const connection = new Http2Connection(*this);
        connection->open(endpoint.address, endpoint.tls, later, later);
        stream_ = &connection->begin_request(*this, Duration(0));
        connection->retire();
        return;
    }
    tls::Options options = endpoint.tls;
    if (connects_only) options.offer = tls::Offer::kBoth;  // gRPC servers may refuse HTTP/1.1
    auto* const connection = new http::ClientConnection(loop, *this, limits_, scratch);
    connection->open(endpoint.address, later, options);
    connection->bind(*this, {});
    stream_ = connection;
}

void Probe::cancel() {
    done_ = nullptr;
    release_stream();
}

void Probe::on_connected() {
    if (settings_.kind == config::HealthKind::kTcp) {
        finish({}, Result::kPassed);
        return;
    }
    const bool call = settings_.kind == config::HealthKind::kGrpc;
    const std::string_view method = call ? "POST" : "GET";
    http::RequestHead head;
    head.bytes = method.data();
    head.bytes_size = head.method_size = static_cast<std::uint16_t>(method.size());
    if (call) {
        head.method = http::Method::kPost;
        head.framing = http::Framing::kChunked;
    }
    const std::string_view path = call ? std::string_view("/grpc.health.v1.Health/Check") : settings_.path;
    stream_->start_request(head, path, host_, password_.size() + 128, [&](http::HeadWriter& out) {
        if (!password_.empty()) out.field("Outrider-Member", password_);
        out.field("User-Agent", "outrider-health");
        out.text(call ? "Content-Type: application/grpc\r\nTE: trailers\r\n"
                      : "Accept: */*\r\nConnection: close\r\n");
    });
    if (call) {
        const std::string request_body = health_check_request(settings_.service);
        const std::string_view body = request_body;
        stream_->write_body({&body, 1}, false);
    }
    stream_->finish({});
}

void Probe::on_response_head(http::ResponseHead& head) {
    if (head.status < 200) return;
    status_ = head.status;
    applied_ = head.value_of("Outrider-Applied");
    if (status_ >= 300 && status_ < 400) {
        finish("status " + std::to_string(status_) + ", a redirect");
    } else if (status_ >= 300) {
        finish("status " + std::to_string(status_));
    } else if (const auto code = grpc::code_of(head); code && settings_.kind == config::HealthKind::kGrpc) {
        finish(reason_for_code(*code));
    }
}

void Probe::on_response_body(std::span<const std::string_view> slices) {
    for (const std::string_view s : slices) {
        body_bytes_ += s.size();
        if (settings_.kind == config::HealthKind::kGrpc) message_ += s;
    }
    if (body_bytes_ > kProbeBodyMax) finish("a body of more than 64 KiB");
}

void Probe::on_response_end(std::span<const http::Field> trailers) {
    stream_ = nullptr;
    if (settings_.kind == config::HealthKind::kGrpc) {
        const grpc::Code code = grpc::code_of(trailers).value_or(grpc::Code::kUnknown);
        if (code != grpc::Code::kOk) return finish(reason_for_code(code));
        if (!says_serving(message_)) return finish("the status is not SERVING");
    }
    finish({}, Result::kPassed);
}

void Probe::on_failed(const http::ClientFailure& failure) {
    stream_ = nullptr;
    // An HTTP/2 server sends its preface before any request.
    if (settings_.kind == config::HealthKind::kTcp && failure.error == http::ClientError::kProtocol)
        return finish({}, Result::kPassed);
    std::string reason = probe_reason_for(failure.error);
    if (failure.error == http::ClientError::kProtocol || failure.is_tls_error())
        reason += std::string(": ") + failure.reason;
    finish(std::move(reason), failure.error == http::ClientError::kConnectRefused ? Result::kRefused
                              : failure.error == http::ClientError::kLocal        ? Result::kUnknown
                              : failure.is_tls_error()                            ? Result::kNoTls
                                                                                  : Result::kFailed);
}

void Probe::on_timeout(Instant) {
    const uv::Loop::Event event(loop_);
    finish(status_ != 0           ? "the response body did not end in time"
           : stream_->connected() ? "no response in time"
                                  : "no connection in time");
}

void Probe::finish(std::string reason, Result result) {
    if (done_) {
        const Done done = std::move(done_);
        done_ = nullptr;
        done(result, std::move(reason), std::move(applied_));
    }
    release_stream();
}

void Probe::release_stream() {
    loop_.cancel(*this);
    if (stream_ != nullptr) std::exchange(stream_, nullptr)->abandon();
}

}  // namespace outrider::proxy
