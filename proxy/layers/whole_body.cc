#include "proxy/layers/whole_body.h"

#include <algorithm>

#include "base/http/grpc.h"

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

    // This object sends 100 Continue itself, so the upstream must not see Expect. If an outer layer has
    // already sent 100 Continue, that layer has dropped the header, and `expect` is null.
    http::FieldRef* const expect = head.find(http::FieldId::kExpect);
    if (expect != nullptr) expect->dropped = true;
    if (body.size() > max_) {
        owner_.on_body_refused(/*too_large=*/true);
        return;
    }

    if (body.complete()) {
        owner_.on_whole_body();
        return;
    }

    reading_ = true;
    owes_continue_ = expect != nullptr && head.expects_continue;
    body.set_reader(this);
    if (make_room()) read();
}

// Estimates how many bytes this object will buffer. If the body's length is unknown, the estimate is the
// number of bytes received so far. Once that number exceeds BodyQueue::kSmallMax, the estimate is the size
// limit.
std::size_t WholeBody::expected_size() const {
    const http::RequestHead& head = request_->head();
    const std::string_view text = request_->body.text();

    // The read that exceeds the limit is also buffered, so allow for one more read.
    const std::size_t most = max_ + uv::TcpStream::kLargeRead;
    if (max_ <= BodyQueue::kSmallMax) return max_;
    if (head.framing == http::Framing::kLength) return std::min<std::size_t>(head.content_length, most);

    // Most gRPC calls have one message, which declares its length.
    const std::size_t message = request_->context.grpc ? grpc::first_frame_size(text) : 0;
    if (message >= text.size()) return std::min(message, most);
    return text.size() <= BodyQueue::kSmallMax ? text.size() : most;
}

bool WholeBody::make_room() {
    if (request_->waits_for == WaitsFor::kMemory) return false;
    BodyQueue& queue = request_->body_queue();
    BodyQueue::Reservation& reservation = request_->body_reservation;

    // If the body may wait for memory (kWait), reserve its whole expected size up front. Otherwise, partly
    // read bodies could each hold some memory while waiting for more, and block each other. A body that never
    // waits (kRefuse) needs room only for what has arrived.
    const std::size_t bytes = when_full_ == WhenFull::kWait ? expected_size() : request_->body.size();
    if (bytes <= std::max(BodyQueue::kSmallMax, reservation.bytes)) return true;

    if (when_full_ == WhenFull::kRefuse) {
        if (!queue.has_room(reservation, bytes)) {
            refuse(/*too_large=*/false);
            return false;
        }
        if (!in_list()) queue.reserve_or_wait(*this, bytes);  // starts BodyQueue::kProgressTime

        // Growing the buffer step by step costs more than receiving the body. So allocate a declared length
        // at once, as long as bodies that never arrive cannot keep others out.
        const std::size_t whole = expected_size();
        if (request_->head().framing == http::Framing::kLength && queue.has_ample_room(reservation, whole)) {
            queue.resize(reservation, whole);
            request_->body.set_capacity(whole);
        } else {
            queue.resize(reservation, bytes);
        }
        return true;
    }

    if (queue.reserve_or_wait(*this, bytes)) {
        request_->body.set_capacity(bytes);
        return true;
    }
    request_->waits_for = WaitsFor::kMemory;
    request_->body.drain_before_refusal(bytes + 1);
    request_->body.read_disable();
    return false;
}

void WholeBody::on_reserved() {
    request_->body.drain_before_refusal(0);
    request_->body.set_capacity(request_->body_reservation.bytes);
    request_->last_received = request_->loop().now();
    read();
}

std::string_view WholeBody::multiplexing_peer() const {
    const http::ServerStream* const client = request_->body.client();
    return client != nullptr && request_->head().http2 ? client->peer_ip() : std::string_view();
}

void WholeBody::read() {
    request_->waits_for = WaitsFor::kRequestBody;
    if (owes_continue_) {
        owes_continue_ = false;
        http::ResponseHead continue_head;
        continue_head.status = 100;
        sink_.on_informational(continue_head);
    }
    request_->body.read_enable();
}

void WholeBody::stop() {
    if (!reading_) return;
    reading_ = false;
    leave_list();
    request_->waits_for = WaitsFor::kRequestBody;
    request_->body.set_reader(nullptr);
}

void WholeBody::refuse(bool too_large) {
    stop();
    // Restore the Expect header. The owner may still forward the request, and the upstream must then send the
    // 100 Continue that the client is waiting for.
    if (owes_continue_) {
        for (http::FieldRef& field : request_->head().all()) {
            if (field.id == http::FieldId::kExpect) field.dropped = false;
        }
    }
    owner_.on_body_refused(too_large);
}

void WholeBody::on_request_body(std::span<const std::string_view> slices) {
    const std::size_t before = request_->body.size();
    request_->body.append(slices);
    request_->body_queue().on_received(*this, request_->body.size() - before);
    if (request_->body.size() > max_) {
        refuse(/*too_large=*/true);
        return;
    }
    make_room();
}

void WholeBody::on_request_end() {
    stop();
    const std::size_t size = request_->body.size();
    if (request_->body_reservation.bytes > size) {
        request_->body.set_capacity(size);
        request_->body_queue().resize(request_->body_reservation, size);
    }
    owner_.on_whole_body();
}

}  // namespace outrider::proxy
