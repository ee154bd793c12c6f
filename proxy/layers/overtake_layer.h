// Tells the stores of content mode about each write of a person, on any route of their listener. That write
// overtakes the person's earlier one, so an equal request afterwards is executed
// (filters/idempotency/rules/rules.h). A request that is its own key does the same by its claim.
//
// The write waits for the stores before it is sent. So they know of the write before its client can react.
//
// Invariants
//   * No request fails because of a store, or waits longer than kWaitMax and a tenth of its time limit.
//   * A write that leaves without a store's confirmation is in that store's missed_writes.
//   * A listener without content mode has no such layer.
#pragma once

#include <chrono>
#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class OvertakeLayer final : public Layer {
  public:
    // The promise is 100 ms, and a timer may be late.
    static constexpr Duration kWaitMax = std::chrono::milliseconds(80);

    explicit OvertakeLayer(Ref<Layer> next) : next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
