// Keeps content-based deduplication (mode = "content") from mistaking a deliberately repeated request for a
// duplicate. For example, an end user may add an item, remove it, and add it again. The removal "invalidates"
// the first request's key, so that the third request is executed (filters/idempotency/rules/rules.h). An "end
// user" is a sender who is identified by a cookie or a credential.
//
// This layer reports each of an end user's writes, on any route of the listener, to the key stores that
// content-based deduplication uses. The write waits for the stores before it is sent, so that they know about
// it before the client can send its next request. A request that claims a content-based key informs its store
// through that claim instead.
//
// Invariants:
//   * A store failure never fails a request in this layer.
//   * A request waits at most kWaitMax, and at most a tenth of its remaining time.
//   * A write that is sent without a store's confirmation is recorded in that store's missed_writes.
//   * A listener without content-based deduplication does not have this layer.
#pragma once

#include <chrono>
#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class UserWriteLayer final : public Layer {
  public:
    // A write must not be delayed by more than 100 ms. This value leaves a margin for a timer that fires
    // late.
    static constexpr Duration kWaitMax = std::chrono::milliseconds(80);

    explicit UserWriteLayer(Ref<Layer> next) : next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
