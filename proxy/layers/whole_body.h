// Buffers a request's whole body before the request goes upstream. The idempotency, batch and buffer layers
// need this.
#pragma once

#include <cstddef>

#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class WholeBody final : private RequestBody::Reader {
  public:
    class Owner {
      public:
        // The owner gets exactly one of these calls. A body is refused
        // when it exceeds `max`, or when the workers already buffer too many bytes. The request keeps every
        // byte that has arrived, so the owner may still send it.
        virtual void on_whole_body() = 0;
        virtual void on_body_refused(bool too_large) = 0;

      protected:
        ~Owner() = default;
    };
    // `sink` gets "100 Continue" if the client expects it, because no upstream is involved yet.
    WholeBody(Owner& owner, const Ref<Request>& request, ResponseSink& sink, std::size_t max)
        : owner_(owner), request_(request), sink_(sink), max_(max) {}

    void start();
    // Unlike start(), this buffers the first `max` bytes of a body that announces a greater length.
    void collect();
    // The owner calls this when it is cancelled.
    void stop();

  private:
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override;

    Owner& owner_;
    const Ref<Request> request_;
    ResponseSink& sink_;
    const std::size_t max_;
    bool reading_ = false;
};

}  // namespace outrider::proxy
