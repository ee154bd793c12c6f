// Keeps a changed upload from getting the response to an earlier one (filters/idempotency/rules/
// upload_digest.h). Both classes need a request whose RequestBody::text() still has the body's first byte.
#pragma once

#include <functional>

#include "filters/idempotency/rules/upload_digest.h"
#include "proxy/request/request.h"

namespace outrider::proxy {

// Hashes the upload of a key's owner on its way to the service.
class UploadRecorder final : private RequestBody::Observer {
  public:
    // `request` must outlive the recorder.
    UploadRecorder(Request& request, std::string_view content_type);
    ~UploadRecorder() { body_.remove_observer(*this); }
    UploadRecorder(const UploadRecorder&) = delete;
    UploadRecorder& operator=(const UploadRecorder&) = delete;

    // Returns the digest of the bytes that have arrived. Call it at most once.
    idempotency::UploadDigest finish();

  private:
    void observe(std::span<const std::string_view> slices) override;

    RequestBody& body_;
    idempotency::UploadHasher hasher_;
};

// Reads and discards the upload of a retry, and compares it with a stored digest.
class UploadComparison final : private RequestBody::Reader {
  public:
    // `request` must outlive the comparison.
    UploadComparison(Request& request, std::string_view content_type, const idempotency::UploadDigest& stored)
        : request_(request), stored_(stored), hasher_(content_type, stored.content_bytes) {}

    // Calls `done` once, perhaps before it returns, unless stop() comes first.
    void start(std::function<void(bool equal)> done);

    // The owner must call this when it is canceled. Further calls do nothing.
    void stop();

    bool running() const { return done_ != nullptr; }

  private:
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override { finish(); }
    std::size_t request_limit() const override { return uv::TcpStream::kLargeRead; }
    void finish();

    Request& request_;
    const idempotency::UploadDigest stored_;
    idempotency::UploadHasher hasher_;
    std::function<void(bool equal)> done_;
};

}  // namespace outrider::proxy
