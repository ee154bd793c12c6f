#include "proxy/upstream/probe.h"

#include <utility>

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

const char* probe_words_for(http::ClientError error) {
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
        case http::ClientError::kProtocol:
            return "the response is not valid HTTP";
    }
    return "failed";
}
}  // namespace

Probe::Probe(uv::Loop& loop, http::ParserScratch& scratch, const config::HealthSettings& settings,
             const EndpointAddress& endpoint, std::string password, Done done)
    : loop_(loop),
      settings_(settings),
      host_(!settings.host.empty()       ? settings.host
            : endpoint.address.is_unix() ? "localhost"
                                         : endpoint.id),
      password_(std::move(password)),
      limits_(probe_limits()),
      done_(std::move(done)) {
    connection_ = new http::ClientConnection(loop, *this, limits_, scratch);
    connection_->open(endpoint.address, settings.timeout + std::chrono::seconds(1), endpoint.tls);
    connection_->bind(*this, {});
    loop.schedule(*this, settings.timeout);
}

void Probe::cancel() {
    done_ = nullptr;
    over();
}

void Probe::on_connected() {
    if (settings_.kind == config::HealthKind::kTcp) {
        finish({}, Result::kPassed);
        return;
    }
    connection_->request_begun();
    connection_->write_copy("GET ");
    connection_->write_copy(settings_.path);
    connection_->write_copy(" HTTP/1.1\r\nHost: ");
    connection_->write_copy(host_);
    if (!password_.empty()) {
        connection_->write_copy("\r\nOutrider-Member: ");
        connection_->write_copy(password_);
    }
    connection_->write_copy("\r\nUser-Agent: outrider-health\r\nAccept: */*\r\nConnection: close\r\n\r\n");
    connection_->request_finished();
}

void Probe::on_response_head(http::ResponseHead& head) {
    if (head.status < 200) return;
    status_ = head.status;
    applied_ = head.value_of("Outrider-Applied");
    if (status_ >= 300 && status_ < 400) {
        finish("status " + std::to_string(status_) + ", a redirect");
    } else if (status_ >= 300) {
        finish("status " + std::to_string(status_));
    }
}

void Probe::on_response_body(std::span<const std::string_view> slices) {
    for (const std::string_view s : slices)
        body_bytes_ += s.size();
    if (body_bytes_ > kProbeBodyMax) finish("a body of more than 64 KiB");
}

void Probe::on_failed(const http::ClientFailure& failure) {
    std::string reason = probe_words_for(failure.error);
    if (failure.error == http::ClientError::kProtocol || failure.of_tls())
        reason += std::string(": ") + failure.reason;
    finish(std::move(reason), failure.error == http::ClientError::kConnectRefused ? Result::kRefused
                              : failure.error == http::ClientError::kLocal        ? Result::kUnknown
                              : failure.of_tls()                                  ? Result::kNoTls
                                                                                  : Result::kFailed);
}

void Probe::on_timeout(Instant) {
    const uv::Loop::Event event(loop_);
    finish(status_ != 0               ? "the answer's body did not end in time"
           : connection_->connected() ? "no response in time"
                                      : "no connection in time");
}

void Probe::finish(std::string reason, Result result) {
    if (done_) {
        const Done done = std::move(done_);
        done_ = nullptr;
        done(result, std::move(reason), std::move(applied_));
    }
    over();
}

void Probe::over() {
    loop_.cancel(*this);
    if (!over_) {
        over_ = true;
        connection_->abandon();  // harmless when it has failed or ended
    }
}

}  // namespace outrider::proxy
