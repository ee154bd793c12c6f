// Sends a follower's request to the sidecar that leads the request's partition (see leader_layer.h). The
// connection uses certificates if the client used TLS, and otherwise what the leader has announced. The
// request waits for a leader, and follows changes of leader, for at most the group's `hold` time.
//
// While no partition has a usable leader, the call waits in the cluster's queue like any other call. The
// request waits in this layer instead while only other partitions have a leader, or while its leader refuses
// requests or handshakes (proxy/snapshot/refusals.h). The cluster's max_pending limits both kinds of waiting
// together.
//
// Invariants:
//   * Another call starts only if no leader has accepted the last attempt, or if the request is safe and its
//     leader was lost.
//   * `hold` counts only the time in which no leader has the request, and excludes planned handovers.
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class ForwardLayer final : public Layer {
  public:
    ForwardLayer(WorkerContext& worker, Ref<Layer> next) : worker_(worker), next_(std::move(next)) {}

    // Most errors reach the sink as kLeaderLost if a leader may have executed the request, and
    // otherwise as kNoLeader.
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Hooks;
    class ForwardedRequest;

    WorkerContext& worker_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
