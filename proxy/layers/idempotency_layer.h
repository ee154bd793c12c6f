// Executes a request at most once for each idempotency key (docs/explanations/idempotency.md). The layer
// claims the key in the route's store, records the first request's response, and replays it to duplicates.
//
//     body -> claim --Forward--> owner --response, failure--> report --recorded--> the client's response
//                   \--anything else--> the client's response
//
// The end of a response is sent when its record is durable. Until then the layer buffers the response. It
// passes on the rest of one that exceeds max_response, or that has no length and lasts 100 ms. If the first
// request's client disconnects, the request continues, and the layer still reports its outcome to the store.
// Only a stream that is too large to store is then closed, because nobody can use its rest.
//
// A body above max_request is an upload: its start claims the key, and its rest streams. If it breaks off,
// the key is unknown. A success that ends before its upload is sent at once, and recorded when the upload
// ends.
//
// A response that the key will not store, such as a refusal, is reported at its head. Its body cannot hold
// the key, and goes on only for its client.
//
// If the first request times out after it was sent, its client gets the error, and the request is late: the
// key stays in flight, and the attempt goes on until attempt_end. Its response is recorded for the retry.
//
// A request that is its own key is executed when in doubt: if the store fails, or if the stored response may
// be another guest's (filters/content_copies.h).
#pragma once

#include "filters/idempotency/store.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class IdempotencyLayer final : public Layer {
  public:
    // `store` is null on a route without keys.
    IdempotencyLayer(WorkerContext& worker, idempotency::StoreClient* store, Ref<Layer> next)
        : worker_(worker), store_(store), next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    friend class IdempotentRequest;

    WorkerContext& worker_;
    idempotency::StoreClient* const store_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
