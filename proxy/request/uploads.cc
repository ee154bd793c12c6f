#include "proxy/request/uploads.h"

#include "base/log.h"
#include "base/log_throttle.h"
#include "proxy/request/exchange.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {
// Each worker checks the budget this often. It has to poll, because the budget is shared, and other workers
// may use it up.
constexpr Duration kBudgetCheckInterval = std::chrono::milliseconds(250);

// Other requests get a turn after this many evictions.
constexpr unsigned kEvictedPerTurnMax = 16;
}  // namespace

void Uploads::move_to_back(Exchange& exchange) {
    exchanges_.push_back(exchange);
    if (!scheduled()) loop_.schedule(*this, kStalledAfter);
}

Exchange* Uploads::longest_stalled() {
    while (Exchange* const first = exchanges_.front()) {
        if (!first->awaits_response()) {
            first->leave_list();
            continue;
        }
        if (!first->upload_is_overdue()) break;
        if (first->stalled_since()) return first;
        // This upload is stalled by backpressure, not by its client, so the client gets more time.
        first->begin_upload_window();
    }
    return nullptr;
}

void Uploads::on_timeout(Instant) {
    for (unsigned i = 0; i < kEvictedPerTurnMax; ++i) {
        Exchange* const stalled = longest_stalled();
        if (stalled == nullptr || !loop_.budget().sockets_scarce()) {
            if (!exchanges_.empty()) loop_.schedule(*this, kBudgetCheckInterval);
            return;
        }
        record_evicted(1);
        stalled->evict();
        // Freeing the request returns its socket to the budget before the next check.
        loop_.delete_deferred();
    }

    loop_.schedule(*this, std::chrono::milliseconds(1));
}

void Uploads::record_evicted(unsigned requests) {
    evicted_.store(evicted() + requests, std::memory_order_relaxed);
    static LogThrottle throttle;
    if (throttle.allows(loop_.now())) {
        log_warning(
            "aborting requests whose bodies have stalled, because file descriptors or "
            "runtime.max_connections are running out; raise that limit if these clients are legitimate");
    }
}

// ---- the exchange's part ----------------------------------------------------------------------------------

void Exchange::begin_upload_window() {
    upload_ = {.began = worker_.loop().now(), .bytes = client_->request_bytes()};
    worker_.uploads().move_to_back(*this);
}

void Exchange::record_upload_progress() {
    const std::uint64_t bytes_min = request_->listener->settings->min_body_rate_or_default().value *
                                    static_cast<std::uint64_t>(Uploads::kStalledAfter.count());
    if (in_list() && client_->request_bytes() - upload_.bytes >= bytes_min) begin_upload_window();
    request_->last_received = worker_.loop().now();
}

void Exchange::on_request_body(std::span<const std::string_view> slices) {
    record_upload_progress();
    if (overrides_ && refuses_form(slices)) return;
    if (request_->observed) request_->observe_body(slices, client_->request_bytes());
    request_->body.write(slices);
}

bool Exchange::upload_is_overdue() const {
    return worker_.loop().now() - upload_.began >= Uploads::kStalledAfter;
}

std::optional<Instant> Exchange::stalled_since() const {
    const bool stalled =
        in_list() && awaits_response() && upload_is_overdue() && !request_->body.read_disabled();
    return stalled ? std::optional(upload_.began) : std::nullopt;
}

void Exchange::evict() {
    leave_list();
    on_bad_request(503, "the request body has stalled, and the proxy is running out of file descriptors");
}

}  // namespace outrider::proxy
