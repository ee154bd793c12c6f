#include "control/client/pipeline.h"

#include <utility>

namespace outrider::client {

http::PipelinedConnection::Id Pipeline::join(http::ClientHandler& handler) {
    const Id id = next_++;
    in_flight_.push_back(id);
    push(id, handler, /*head=*/false);
    return id;
}

void Pipeline::detach_owner() {
    owner_ = nullptr;
    cancel();
}

// Called when the peer's certificate is about to expire. The connection closes as soon as no call is in
// flight. If it stays busy, it closes with the first response after the expiry.
void Pipeline::on_peer_expiring() {
    expiring_ = true;
    if (in_flight_.empty()) cancel();
}

void Pipeline::on_opened() {
    if (owner_ != nullptr) owner_->on_pipeline_open(*this);
}

bool Pipeline::accept_response(const http::ResponseHead& head, bool keep_alive) {
    keep_alive_ = keep_alive && head.version_minor != 0;
    return true;
}

bool Pipeline::on_response_complete() {
    if (!in_flight_.empty()) in_flight_.pop_front();
    const bool closes_for_expiry = expiring_ && (in_flight_.empty() || peer_expired());
    return keep_alive_ && !closes_for_expiry;
}

void Pipeline::on_pipeline_end(EndReason why) {
    at_fault_ = !connected() || (keep_alive_ && !in_flight_.empty()) || why == EndReason::kUnexpectedData;
    // If the last response turned off keep-alive, the peer announced that it would close the connection. Such
    // a peer ignores later requests (RFC 9112 section 9.6), so those requests can safely be sent again.
    for (const Id id : std::exchange(in_flight_, {})) {
        if (keep_alive_) {
            fail_request(id);
        } else {
            return_request(id);
        }
    }
}

void Pipeline::on_gone() {
    if (owner_ != nullptr) owner_->on_pipeline_gone(*this, at_fault_);
}

}  // namespace outrider::client
