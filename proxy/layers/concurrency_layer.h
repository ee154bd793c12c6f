// Sheds load above the adaptive limit of [route.concurrency]. Each call needs a permit, and fails with
// Failure::kShed if it gets none and may not wait. filters/limits/concurrency_limit.h computes the limit from
// the latencies that this layer reports.
//
// Invariant: a call returns its permit when it waits in the cluster's queue, times out, becomes a
// tunnel or ends.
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
