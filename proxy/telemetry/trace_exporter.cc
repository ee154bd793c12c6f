#include "proxy/telemetry/trace_exporter.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/log.h"
#include "proxy/telemetry/trace_spans.h"

namespace outrider::proxy {

namespace {
constexpr std::size_t kBatchSpansMax = 512;
constexpr std::size_t kBufferedSpansMax = 2048;  // per worker
constexpr Duration kExportInterval = std::chrono::seconds(1);
constexpr Duration kCollectorTimeout = std::chrono::seconds(5);
}  // namespace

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
    if (settings.trace && settings_ != settings.trace) {
        const config::HostPort& endpoint = settings.trace->endpoint;
        collector_ = std::make_shared<http::NamedHost>(loop_, endpoint.host, endpoint.port);
    }
    settings_ = settings.trace;
    if (settings_) {
        loop_.schedule(*this, kExportInterval);
        return;
    }

    loop_.cancel(*this);
    failure_.clear();
    if (!call_.in_flight()) {
        dropped_ += batch_.size();
        batch_.clear();
    }
    collect();
    while (!waiting_.empty()) {
        dropped_ += waiting_.size();
        waiting_.clear();
        collect();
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

// Moves the workers' spans to waiting_. Does nothing while a full batch is already waiting, which limits the
// size of waiting_.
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
    if (call_.in_flight() || !settings_) return;
    collect();
    const auto count = static_cast<std::ptrdiff_t>(std::min(waiting_.size(), kBatchSpansMax - batch_.size()));
    std::move(waiting_.begin(), waiting_.begin() + count, std::back_inserter(batch_));
    waiting_.erase(waiting_.begin(), waiting_.begin() + count);
    if (batch_.empty()) {
        end();
        return;
    }

    call_ = http::fetch(loop_, {collector_},
                        {.method = "POST",
                         .path = "/v1/traces",
                         .authority = config::to_string(settings_->endpoint),
                         .fields = "User-Agent: outrider/" OUTRIDER_VERSION
                                   "\r\nContent-Type: application/x-protobuf\r\nConnection: close\r\n",
                         .body = export_request(node_, batch_),
                         .timeout = kCollectorTimeout},
                        // Only the status matters.
                        {.on_head = [](const http::ResponseHead&) { return http::FetchStep::kStop; },
                         .on_done = [this](const http::FetchResult& result) { on_result(result); }});
}

void TraceExporter::on_result(const http::FetchResult& result) {
    std::string failure;
    if (result.failure) {
        failure = result.failure->reason;
    } else if (result.head.status >= 300) {
        failure = "status " + std::to_string(result.head.status);
    }

    // If the collector's address has not been resolved yet, the batch was not sent, so keep it for the next
    // interval.
    const bool waits = settings_ && result.failure && result.failure->kind == http::FetchFailure::Kind::kDns;
    if (!waits) {
        std::uint64_t& counter = failure.empty() ? sent_ : dropped_;
        counter += batch_.size();
        batch_.clear();
    }

    if (failure.empty() != failure_.empty()) log_transition(failure);
    failure_ = failure;
    if (!failure.empty()) {
        collector_->rotate();
        end();
        return;
    }

    collect();
    if (on_closed_ || waiting_.size() >= kBatchSpansMax) send();
}

void TraceExporter::log_transition(const std::string& failure) {
    if (failure.empty()) {
        log_info("the trace collector is accepting spans again");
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

// Completes close(), once everything has been sent or the time is up. Does nothing before close() is called.
void TraceExporter::end() {
    if (!on_closed_) return;
    loop_.cancel(*this);
    call_.cancel();
    collector_.reset();
    settings_.reset();
    const auto on_closed = std::exchange(on_closed_, nullptr);
    on_closed();
}

}  // namespace outrider::proxy
