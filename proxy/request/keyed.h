// At most one execution for an idempotency key (docs/idempotency.md). The layer asks the route's store what becomes of a request,
// records the response to the first one, and replays it to the others.
//
//     body -> store asked --Forward--> owner --response, failure--> report --the store has it--> the client's response
//                          \--anything else--> the client's response
//
// The last byte of a response goes out when its record is durable. Until then the layer keeps a response of up to max_response
// whole, and of a larger one the last byte. When the client of the first request leaves, the request goes on: the layer still
// reports to the store what became of it.
#pragma once

#include "filters/idempotency/store.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class Worker;

class KeyedLayer final : public Layer {
  public:
    KeyedLayer(Worker& worker, idempotency::StoreClient& store, Ref<Layer> next)
        : worker_(worker), store_(store), next_(std::move(next)) {}
    Pending ask(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Keyed;
    Worker& worker_;
    idempotency::StoreClient& store_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
