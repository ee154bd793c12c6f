#include "proxy/telemetry/trace_exporter.h"

#include <algorithm>
#include <iterator>

#include "base/http1/client_connection.h"
#include "base/log.h"
#include "proxy/telemetry/trace_spans.h"

namespace outrider::proxy {

namespace {
constexpr std::size_t kBatchSpansMax = 512;
constexpr std::size_t kBufferedSpansMax = 2048;  // by each worker
constexpr Duration kExportInterval = std::chrono::seconds(1);
constexpr Duration kCollectorTimeout = std::chrono::seconds(5);
}  // namespace

// Sends one batch on its own connection. Has no owner: deletes itself when the connection's handle is closed.
class TraceExporter::Call final : private http::ClientOwner, private http::ClientHandler, private Timer {
  public:
    Call(TraceExporter& exporter, const uv::SocketAddress& to, std::size_t spans, std::string request)
        : exporter_(exporter), spans_(spans), request_(std::move(request)) {
        connection_ = new http::ClientConnection(exporter.loop_, *this, limits_, exporter.scratch_);
        connection_->open(to, kCollectorTimeout);
        connection_->bind(*this, {});
        exporter.loop_.schedule(*this, kCollectorTimeout);
    }
    // Closes the connection, whatever its state.
    void disconnect() {
        exporter_.loop_.cancel(*this);
        if (!std::exchange(finished_, true)) connection_->abandon();
    }

  private:
    ~Call() = default;

    void on_connected() override {
        connection_->request_begun();
        connection_->write_copy(request_);
        connection_->request_finished();
    }
    // Only the status matters; the response body is not read.
    void on_response_head(http::ResponseHead& head) override {
        if (head.status >= 200) finish(head.status < 300 ? "" : "status " + std::to_string(head.status));
    }
    void on_response_body(std::span<const std::string_view>) override {}
    void on_response_end(std::span<const http::Field>) override {}
    void on_failed(const http::ClientFailure& failure) override { finish(failure.reason); }
    void on_timeout(Instant) override {
        const uv::Loop::Event event(exporter_.loop_);
        finish("no response in time");
    }
    void on_connection_idle(http::ClientConnection& connection) override { connection.abandon(); }
    void on_connection_gone(http::ClientConnection&) override {}
    void on_connection_closed(http::ClientConnection& connection) override {
        delete &connection;
        delete this;
    }
    void finish(const std::string& failure) {
        if (finished_) return;
        disconnect();
        exporter_.on_result(spans_, failure);
    }

    TraceExporter& exporter_;
    const http::ParserLimits limits_{};
    const std::size_t spans_;
    const std::string request_;
    http::ClientConnection* connection_ = nullptr;
    bool finished_ = false;
};

void TraceExporter::Buffer::add(std::string span) {
    const std::lock_guard lock(mutex_);
    if (spans_.size() == kBufferedSpansMax) {
        ++dropped_;
        return;
    }
    spans_.push_back(std::move(span));
    if (spans_.size() == kBatchSpansMax) exporter_.loop_.post([&exporter = exporter_] { exporter.send(); });
}

TraceExporter::TraceExporter(uv::Loop& loop, unsigned workers) : loop_(loop) {
    for (unsigned i = 0; i < workers; ++i)
        buffers_.emplace_back(*this);
}

TraceExporter::~TraceExporter() = default;

void TraceExporter::configure(const config::Settings& settings) {
    node_ = settings.node;
    if (settings_ != settings.trace) resolved_until_ = {};
    settings_ = settings.trace;
    if (settings_) {
        loop_.schedule(*this, kExportInterval);
        return;
    }
    loop_.cancel(*this);
    failure_.clear();
    for (collect(); !waiting_.empty(); collect()) {
        dropped_ += waiting_.size();
        waiting_.clear();
    }
}

std::uint64_t TraceExporter::dropped() {
    std::uint64_t sum = dropped_;
    for (Buffer& buffer : buffers_) {
        const std::lock_guard lock(buffer.mutex_);
        sum += buffer.dropped_;
    }
    return sum;
}

void TraceExporter::on_timeout(Instant) {
    loop_.schedule(*this, kExportInterval);
    send();
}

// Collects nothing while a full batch waits, so that `waiting_` is bounded like the buffers.
void TraceExporter::collect() {
    if (waiting_.size() >= kBatchSpansMax) return;
    for (Buffer& buffer : buffers_) {
        std::vector<std::string> spans;
        {
            const std::lock_guard lock(buffer.mutex_);
            spans.swap(buffer.spans_);
        }
        std::move(spans.begin(), spans.end(), std::back_inserter(waiting_));
    }
}

void TraceExporter::send() {
    if (call_ != nullptr || resolving_ || !settings_) return;
    collect();
    if (waiting_.empty()) {
        end();
        return;
    }
    if (loop_.now() >= resolved_until_) {
        resolve();
        return;
    }
    const auto count = static_cast<std::ptrdiff_t>(std::min(waiting_.size(), kBatchSpansMax));
    const auto last = waiting_.begin() + count;
    const std::string body =
        export_request(node_, {std::make_move_iterator(waiting_.begin()), std::make_move_iterator(last)});
    waiting_.erase(waiting_.begin(), last);
    call_ = new Call(*this, addresses_[address_ % addresses_.size()], static_cast<std::size_t>(count),
                     "POST /v1/traces HTTP/1.1\r\nHost: " + config::to_string(settings_->endpoint) +
                         "\r\nUser-Agent: outrider/" OUTRIDER_VERSION
                         "\r\nContent-Type: application/x-protobuf\r\nConnection: close\r\nContent-Length: " +
                         std::to_string(body.size()) + "\r\n\r\n" + body);
}

// Resolves like a cluster's endpoints: literal addresses, 127.0.0.1 for localhost, and names cached for their
// TTL.
void TraceExporter::resolve() {
    const config::HostPort endpoint = settings_->endpoint;
    const std::string host = endpoint.host == "localhost" ? "127.0.0.1" : endpoint.host;
    if (const auto address = uv::SocketAddress::parse(host, endpoint.port)) {
        addresses_ = {*address};
        resolved_until_ = Instant::max();
        send();
        return;
    }
    if (!resolver_) resolver_ = std::make_unique<uv::Resolver>(loop_.raw());
    resolving_ = true;
    resolver_->resolve_addresses(host, [this, endpoint](const uv::Resolution<uv::ResolvedAddresses>& result) {
        resolving_ = false;
        if (!settings_ || settings_->endpoint != endpoint) return;  // next tick resolves again
        if (const auto* error = std::get_if<uv::ResolveError>(&result)) {
            on_result(0, error->message);
            return;
        }
        const auto& found = std::get<uv::ResolvedAddresses>(result);
        addresses_.clear();
        for (const std::string& ip : found.ips) {
            if (const auto address = uv::SocketAddress::parse(ip, endpoint.port))
                addresses_.push_back(*address);
        }
        resolved_until_ = loop_.now() + std::max(found.ttl, kExportInterval);
        send();
    });
}

// Runs when a batch was sent or has failed, or when the collector's name did not resolve.
void TraceExporter::on_result(std::size_t spans, const std::string& failure) {
    call_ = nullptr;
    (failure.empty() ? sent_ : dropped_) += spans;
    if (failure.empty() != failure_.empty()) log_transition(failure);
    failure_ = failure;
    if (!failure.empty()) {
        ++address_;
        end();
        return;
    }
    collect();
    if (on_closed_ || waiting_.size() >= kBatchSpansMax) send();
}

void TraceExporter::log_transition(const std::string& failure) {
    if (failure.empty()) {
        log_info("the trace collector accepts spans again");
    } else {
        log_warning("cannot export spans to the trace collector, dropping them: {}", failure);
    }
}

void TraceExporter::close(Duration time, std::function<void()> done) {
    on_closed_ = std::move(done);
    if (time == Duration(0) || !settings_) {
        end();
        return;
    }
    loop_.after(time, [this] { end(); });
    send();
}

// Completes close(), once everything has been sent or the time is up.
void TraceExporter::end() {
    if (!on_closed_) return;
    loop_.cancel(*this);
    if (call_ != nullptr) std::exchange(call_, nullptr)->disconnect();
    if (resolver_) resolver_->close();
    settings_.reset();
    std::exchange(on_closed_, nullptr)();
}

}  // namespace outrider::proxy
