// Sends a follower's request to the sidecar that leads the request's partition, over the same transport that
// the client used. Until the group's `hold` is over, it waits for a leader and follows changes of leader.
//
// While the group has no usable leader at all, the call waits in the cluster like any call. The request waits
// in this layer while only other partitions have one, and while its leader refuses requests (refusals.h). The
// cluster's max_pending bounds both kinds of waiting together.
//
// Invariants:
//   * a new call starts only if no leader took the last call's pending attempt, or if the request is safe
//     and its leader was lost
//   * `hold` counts only the time in which no leader has the request, outside planned hand-overs
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class ForwardLayer final : public Layer {
  public:
    ForwardLayer(WorkerContext& worker, Ref<Layer> next) : worker_(worker), next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Hooks;
    class ForwardedRequest;

    WorkerContext& worker_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
