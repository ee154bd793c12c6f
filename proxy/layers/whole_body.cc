#include "proxy/layers/whole_body.h"

namespace outrider::proxy {

void WholeBody::start() {
    const http::RequestHead& head = request_->head();
    if (head.framing == http::Framing::kLength && head.content_length > max_) {
        owner_.on_body_refused(/*too_large=*/true);
        return;
    }
    collect();
}

void WholeBody::collect() {
    const http::RequestHead& head = request_->head();
    RequestBody& body = request_->body;

    // The field is gone if an outer layer has sent 100 Continue.
    http::FieldRef* const expect = head.find(http::FieldId::kExpect);
    if (expect != nullptr) expect->dropped = true;
    if (body.size() > max_) {
        owner_.on_body_refused(/*too_large=*/true);
        return;
    }

    // Charges the bytes that arrived during a filter's pause, unless another layer has charged them already.
    if (body.size() > request_->reserved_bytes() &&
        !request_->reserve_bytes(body.size() - request_->reserved_bytes())) {
        owner_.on_body_refused(/*too_large=*/false);
        return;
    }

    if (body.complete()) {
        owner_.on_whole_body();
        return;
    }

    reading_ = true;
    request_->waits_for = WaitsFor::kRequestBody;
    body.set_reader(this);
    if (expect != nullptr && head.expects_continue) {
        http::ResponseHead continue_head;
        continue_head.status = 100;
        sink_.on_informational(continue_head);
    }

    body.read_enable();
}

void WholeBody::stop() {
    if (!reading_) return;
    reading_ = false;
    request_->body.set_reader(nullptr);
}

void WholeBody::on_request_body(std::span<const std::string_view> slices) {
    std::size_t added_bytes = 0;
    for (const std::string_view slice : slices)
        added_bytes += slice.size();
    request_->body.append(slices);
    const bool too_large = request_->body.size() > max_;
    if (too_large || !request_->reserve_bytes(added_bytes)) {
        stop();
        owner_.on_body_refused(too_large);
    }
}

void WholeBody::on_request_end() {
    stop();
    owner_.on_whole_body();
}

}  // namespace outrider::proxy
