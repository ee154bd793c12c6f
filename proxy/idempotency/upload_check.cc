#include "proxy/idempotency/upload_check.h"

#include <utility>

namespace outrider::proxy {

UploadRecorder::UploadRecorder(Request& request, std::string_view content_type)
    : body_(request.body), hasher_(content_type) {
    hasher_.add(body_.text());
    body_.set_observer(*this);
}

void UploadRecorder::observe(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices)
        hasher_.add(slice);
}

idempotency::UploadDigest UploadRecorder::finish() {
    body_.remove_observer(*this);
    return hasher_.finish(body_.complete());
}

void UploadComparison::start(std::function<void(bool equal)> done) {
    done_ = std::move(done);
    RequestBody& body = request_.body;
    hasher_.add(body.text());
    body.release_retry_buffer();
    body.on_text_sent();
    request_.end_body_reservation();
    if (body.complete() || hasher_.full()) {
        finish();
        return;
    }

    request_.waits_for = WaitsFor::kRequestBody;
    body.set_reader(this);
    body.read_enable();
}

void UploadComparison::stop() {
    if (!running()) return;
    done_ = nullptr;
    request_.body.set_reader(nullptr);
}

void UploadComparison::on_request_body(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices)
        hasher_.add(slice);
    if (hasher_.full()) finish();
}

void UploadComparison::finish() {
    request_.body.set_reader(nullptr);
    std::exchange(done_, nullptr)(hasher_.finish(request_.body.complete()) == stored_);
}

}  // namespace outrider::proxy
