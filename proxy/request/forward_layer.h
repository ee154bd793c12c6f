// Sends a follower's request to the sidecar that leads the request's partition, over the same transport that
// the client used. Until the group's `hold` is over, it waits for a leader and follows changes of leader.
//
// While the group has no usable leader at all, the call waits in the cluster like any call. While only other
// partitions have one, the request waits in this layer, so that it does not hold up their requests. The
// cluster's max_pending bounds both kinds of waiting together.
//
// Invariant: the layer never decides to resend a request. It starts a new call only when the last call had
// an attempt to make, and could not send that attempt because the leader had changed.
#pragma once

#include <utility>

#include "proxy/request/response.h"

namespace outrider::proxy {

class Worker;

class ForwardLayer final : public Layer {
  public:
    ForwardLayer(Worker& worker, Ref<Layer> next) : worker_(worker), next_(std::move(next)) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Hooks;
    class ForwardedRequest;

    Worker& worker_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
