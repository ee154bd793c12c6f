// Executes a request at most once for each idempotency key (docs/idempotency.md). The layer
// claims the key in the route's store. The request that gets the key is its "owner": it goes upstream, and
// its outcome is reported to the store. A duplicate gets the stored response, or an error.
//
//     body -> claim --granted--> upstream -> report to the store -> response
//                   \--not granted--> replay or error
//
// The decisions are made by pure code: key_policy.h defines what the settings guarantee, claim_state.h when
// the store is called, claim_step.h what follows a claim, and key_disposition.h what is reported to the
// store.
//
// The owner's response waits in response_buffer.h until the store has recorded it. There are four special
// cases:
//   * A response that releases the key, such as one that means "not executed", is reported as soon as its
//     headers arrive, so that a slow body cannot keep the key claimed.
//   * If the owner's client disconnects, the request continues and is reported. The exception is an event,
//     NDJSON or gRPC stream, which is closed once it is too large to store. Its outcome is then unknown.
//   * If the owner times out after it was sent, its client gets the error, and the request is "late". The
//     attempt continues until Request::attempt_end, and its response is stored for the client's retry.
//   * A body above max_request is an "upload": the key is claimed with the start of the body, and the rest is
//     streamed. If the upload is interrupted, the key's outcome is unknown. An early success is sent at once,
//     and recorded when the upload ends. A retry is read to its end before it is replayed (upload_check.h).
//
// With content-based deduplication (mode = "content"), the key is derived from the request itself. Such a
// request is executed when in doubt: if the store fails, or if the stored response may belong to another
// guest. Guests are visitors who have no session of their own yet, and so may send equal cookies
// (filters/idempotency/content_copies.h).
#pragma once

#include <map>

#include "filters/idempotency/stores/store.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class IdempotentRequest;
class WorkerContext;

class IdempotencyLayer final : public Layer {
  public:
    // `store` must outlive the layer's requests. It is null on a route without keys.
    IdempotencyLayer(WorkerContext& worker, idempotency::StoreClient* store, Ref<Layer> next)
        : worker_(worker), store_(store), next_(std::move(next)) {}

    // Passes the request on unchanged if the filters have found no key.
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    friend class IdempotentRequest;

    WorkerContext& worker_;
    idempotency::StoreClient* const store_;
    const Ref<Layer> next_;

    // Lists the forwarded requests until their reports, oldest first. A key can have several, because a
    // request that waits releases its claim.
    using Owners = std::multimap<idempotency::Digest, IdempotentRequest*>;
    Owners owners_;
};

// Ends the requests that a stopping worker has detached from their clients. The unsent ones free their keys.
// A request stays in WorkerContext::detached_requests() until its store has replied.
void give_up_detached_requests(WorkerContext& worker);

}  // namespace outrider::proxy
