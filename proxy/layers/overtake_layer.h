// Keeps content mode from mistaking a deliberate repetition for a duplicate. A "person" is a sender whom a
// cookie or a credential identifies. A person may add an item, remove it, and add it again. The removal
// "overtakes" the first request, so that the third one is executed (filters/idempotency/rules/rules.h).
//
// This layer tells the stores of content mode about each write of a person, on any route of the listener. The
// write waits for the stores before it is sent, so they know of it before the client can react. A request
// that claims a key in content mode tells its store through that claim.
//
// Invariants:
//   * No request fails because of a store.
//   * A request waits at most kWaitMax, and at most a tenth of its remaining time.
//   * A write that is sent without a store's confirmation is recorded in that store's missed_writes.
//   * A listener without content mode does not have this layer.
#pragma once

#include <chrono>
#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class OvertakeLayer final : public Layer {
  public:
    // A write must not be delayed by more than 100 ms. This value leaves room for a timer that fires late.
    static constexpr Duration kWaitMax = std::chrono::milliseconds(80);

    explicit OvertakeLayer(Ref<Layer> next) : next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
