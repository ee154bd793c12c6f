#include "proxy/upstream/pipeline_driver.h"

namespace outrider::proxy {

policy::Pipeline::Refusal PipelineDriver::refusal(Instant now) const {
    if (retired_ || !connected()) return policy::Pipeline::Refusal::kEnded;
    if (congested()) return policy::Pipeline::Refusal::kStalled;
    return pipeline_.refusal(true, now);
}

http::ClientStream& PipelineDriver::join(http::ClientHandler& handler, bool head, Instant now) {
    const Id id = next_++;
    pipeline_.push(policy::PipelineRequestId{id}, false, now);
    return push(id, handler, head);
}

void PipelineDriver::leave(Id id) {
    PipelinedConnection::leave(id);
    if (retired_ && !has_waiting_requests()) cancel();
}

void PipelineDriver::retire() {
    retired_ = true;
    if (!has_waiting_requests()) cancel();
}

bool PipelineDriver::newly_stalled(Instant now) {
    const std::optional<Instant> stall = pipeline_.stalls_at();
    if (!stall || now < *stall || stalled_ == pipeline_.front()) return false;
    stalled_ = pipeline_.front();
    return true;
}

bool PipelineDriver::accept_response(std::uint8_t version_minor, bool keep_alive) {
    const policy::Pipeline::Delivery delivery =
        pipeline_.response_head({.version_minor = version_minor, .keep_alive = keep_alive});
    resend_or_fail(delivery.unfinished);
    return !pipeline_.ended();
}

bool PipelineDriver::on_response_complete(bool paused) {
    const policy::Pipeline::Delivery delivery = pipeline_.response_end(loop().now());
    resend_or_fail(delivery.unfinished);
    owner_.on_pipeline_response(*this, !paused);
    return !pipeline_.ended() && !(retired_ && pipeline_.in_flight() == 0);
}

void PipelineDriver::on_pipeline_end(EndReason why) {
    switch (why) {
        case EndReason::kConnectionLost:
            resend_or_fail(pipeline_.broke());
            break;
        case EndReason::kUnexpectedData:
            resend_or_fail(pipeline_.extra_bytes());
            break;
        case EndReason::kCanceled:
            resend_or_fail(pipeline_.cancel());
            break;
    }
}

void PipelineDriver::resend_or_fail(const policy::Unfinished& unfinished) {
    start_alone_ |= unfinished.start_alone;
    for (const policy::Resend& r : unfinished.resend)
        return_request(static_cast<Id>(r.id));
    for (const policy::PipelineRequestId id : unfinished.failed)
        fail_request(static_cast<Id>(id));
}

}  // namespace outrider::proxy
