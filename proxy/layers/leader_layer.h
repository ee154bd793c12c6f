// Guards a route: only the sidecar that leads the request's group or partition passes the request to its
// application (docs/explanations/leadership.md). Any other member forwards the request to the leader's
// sidecar.
//
//     LeaderLayer -+- local:   FilterLayer -> [IdempotencyLayer, BatchLayer] -> Call
//                  +- forward: FilterLayer -> ForwardLayer -> Call
//
// Invariants:
//   * on the local branch, a request holds a LeaseGuard until its last call ends, unless it is a follower
//     read
//   * a request moves from the local branch to the forward branch only if it has had no effect or is safe,
//     and never back
//   * the forward branch sees none of the local branch's edits, because the leader runs the route's filters
//   * a request that another member has forwarded is never forwarded again
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class LeaderLayer final : public Layer {
  public:
    LeaderLayer(WorkerContext& worker, Ref<Layer> local, Ref<Layer> forward)
        : worker_(worker), local_(std::move(local)), forward_(std::move(forward)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class GuardedRequest;

    WorkerContext& worker_;
    const Ref<Layer> local_;
    const Ref<Layer> forward_;
};

}  // namespace outrider::proxy
