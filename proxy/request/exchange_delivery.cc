// Handles a request whose client closes the connection without waiting for the response. Such a client
// expects the request to run, as it would without a proxy. These rules say when the request is dropped
// (canceled):
//   * A request with an idempotency key always continues.
//   * Any other request is dropped when it has to wait for an endpoint or a connection.
//   * Otherwise a complete request is sent, and is dropped kUpstreamGrace later.
//   * After an early response, a complete request is sent to its end.
#include "proxy/request/exchange.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {
// An upstream may discard a request that is canceled right after it arrived.
constexpr Duration kUpstreamGrace = std::chrono::seconds(1);
}  // namespace

void Exchange::on_client_ended() {
    if (request_->listener->settings->half_close) return;
    request_->client_ended = true;
    schedule_drop();
}

void Exchange::on_progress(Progress progress) {
    // Restart the timer that detects a stalled upload. Outrider had stopped reading the body, and the client
    // must not be blamed for that time.
    if (!detached() && in_list() && request_->body.read_disabled()) begin_upload_window();
    if (progress == delivery_.progress) return;

    delivery_.progress = progress;
    if (progress == Progress::kSent) delivery_.sent_at = worker_.loop().now();
    if (progress == Progress::kWaiting && !delivery_.response_discarded) arm_timeout();
    if (request_->client_ended || detached()) schedule_drop();
}

// Returns when to drop the request of a client that has closed its connection, or Instant::max() if the
// request continues for now.
Instant Exchange::drop_time() const {
    const Instant now = worker_.loop().now();
    if (delivery_.response_discarded) return now;
    if (request_->context.key || request_->forwards_key || delivery_.ended_early) return Instant::max();
    if (delivery_.progress == Progress::kWaiting) return now;
    // Drop a sent request only if the client is really gone. A client that has only half-closed its
    // connection may still read the response, so the connection's own timeouts apply instead.
    const bool expires = delivery_.progress == Progress::kSent && delivery_.client_gone;
    return expires ? delivery_.sent_at + kUpstreamGrace : Instant::max();
}

// Returns true if the request must continue even though the client's stream has just closed.
bool Exchange::must_deliver() const {
    return delivery_.client_gone && response_ && delivery_.filters_passed && request_->body.complete() &&
           (!client_->response_started() || delivery_.ended_early) && drop_time() > worker_.loop().now();
}

// Always use the timer, even if the drop is already due. Dropping releases the response's source, which is
// not allowed from within on_progress().
void Exchange::schedule_drop() {
    worker_.loop().timers().schedule(drop_timer_, drop_time());
}

void Exchange::discard_response() {
    delivery_.response_discarded = true;
    worker_.loop().cancel(request_deadline_);  // the source may have ended
    schedule_drop();
}

void Exchange::drop() {
    const uv::Loop::Event event(worker_.loop());
    if (detached()) {
        release();
        return;
    }
    if (client_->response_started()) return;
    context().flags.set(filters::Flag::kClientClosed);
    client_->abort();
}

}  // namespace outrider::proxy
