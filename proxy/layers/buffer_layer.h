// Collects the start of a request's body before the request leaves (`buffer_body`), so that a slow client
// occupies no thread or process of the application.
//
// Invariants:
//   * the layer refuses no request. The rest of a body streams once the route's limit or the memory bound is
//     reached
//   * a gRPC call and an upgrade pass at once, because their clients may wait for a response before they send
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class BufferLayer final : public Layer {
  public:
    explicit BufferLayer(Ref<Layer> next) : next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
