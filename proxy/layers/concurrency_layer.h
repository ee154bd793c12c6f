// Applies [route.concurrency]: a call needs a permit of the route's adaptive limit, or its request is shed.
// filters/limits/concurrency_limit.h computes the limit from the latencies that this layer reports.
//
// Invariant: a call holds no permit while it waits in the cluster's queue, is late, is a tunnel or has ended.
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class ConcurrencyLayer final : public Layer {
  public:
    // `calls` must be the CallLayer, because a call asks only its own sink for admission.
    explicit ConcurrencyLayer(Ref<Layer> calls) : calls_(std::move(calls)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class LimitedRequest;

    Ref<Layer> calls_;
};

}  // namespace outrider::proxy
