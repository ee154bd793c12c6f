#include "proxy/upstream/pipeline_driver.h"

namespace outrider::proxy {

Pipeline::Refusal PipelineDriver::refusal() const {
    using Refusal = Pipeline::Refusal;
    if (retired_) return Refusal::kEnded;
    const Refusal by_rules = pipeline_.refusal();
    return by_rules == Refusal::kNone && congested() ? Refusal::kFull : by_rules;
}

http::ClientStream& PipelineDriver::join(http::ClientHandler& handler, RequestTag tag) {
    const Id id = next_++;
    pipeline_.push(PipelineRequestId{id}, tag);
    return push(id, handler, /*head=*/false);
}

void PipelineDriver::cancel_request(Id id) {
    PipelinedConnection::cancel_request(id);
    owner_.on_pipeline_progress(*this);
    if (retired_ && !has_waiting_requests()) cancel();
}

void PipelineDriver::retire() {
    retired_ = true;
    if (!has_waiting_requests()) cancel();
}

void PipelineDriver::on_pipeline_stalled() {
    retired_ = true;
    resend_or_fail(pipeline_.release_behind());
    owner_.on_pipeline_stalled(*this);
}

bool PipelineDriver::accept_response(const http::ResponseHead& head, bool keep_alive) {
    const Pipeline::Delivery delivery =
        pipeline_.response_head({.version_minor = head.version_minor,
                                 .keep_alive = keep_alive,
                                 .status = head.status,
                                 .tag = tag_of(head.value_of(http::FieldId::kXRequestId))});
    resend_or_fail(delivery.unfinished);
    return !pipeline_.ended();
}

bool PipelineDriver::on_response_complete() {
    const Pipeline::Delivery delivery = pipeline_.response_end();
    resend_or_fail(delivery.unfinished);
    owner_.on_pipeline_progress(*this);
    return !pipeline_.ended() && !ends_early_ && !(retired_ && pipeline_.in_flight() == 0);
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

void PipelineDriver::resend_or_fail(const Unfinished& unfinished) {
    for (const PipelineRequestId id : unfinished.resend)
        return_request(static_cast<Id>(id));
    if (unfinished.failed) fail_request(static_cast<Id>(*unfinished.failed));
}

}  // namespace outrider::proxy
