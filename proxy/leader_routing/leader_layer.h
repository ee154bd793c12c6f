// Guards a route, so that only the leader's service gets its requests (docs/leader-election.md). The
// sidecars of a group are its "members". On the member that leads the request's group or partition, the
// request takes the local branch. Any other member forwards the request to the leader's sidecar.
//
//     LeaderLayer -+- local:   FilterLayer -> [IdempotencyLayer, BatchLayer] -> Call
//                  +- forward: FilterLayer -> ForwardLayer -> Call
//
// With reads = "followers", a follower first tries a read on its own service. Such a "follower read" falls
// back to the leader if that service lags or is unreachable.
//
// Invariants:
//   * On the local branch, each request except a follower read holds a LeaseGuard until its last call ends.
//   * A request moves from the local branch to the forward branch only if it is safe or has had no effect. It
//     never moves back.
//   * The forward branch sees none of the local branch's edits, because the leader runs the route's filters.
//   * A request that another member has forwarded is never forwarded again.
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class LeaderLayer final : public Layer {
  public:
    // `local` and `forward` are the outermost layers of the two branches.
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
