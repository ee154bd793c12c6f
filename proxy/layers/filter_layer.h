// Runs a route's filters on the request (filters/chain.cc), and passes the request to the next layer. A
// filter may delay the request, wait for its body, refuse it, or respond itself. The response filters are run
// by the exchange instead, because they also apply to the responses that the exchange generates.
//
// If a request passes all filters immediately, this layer allocates no memory for it, and its response
// bypasses the layer.
#pragma once

#include <optional>
#include <utility>
#include <variant>

#include "filters/filter.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class FilterLayer final : public Layer {
  public:
    // Takes a request whose body a filter needs, and passes it to `layer` again unless it fails the request.
    using AwaitBody = ResponseHandle (*)(Layer& layer, const Ref<Request>& request, ResponseSink& sink);

    FilterLayer(WorkerContext& worker, AwaitBody await_body, Ref<Layer> next)
        : worker_(worker), await_body_(await_body), next_(std::move(next)) {}

    // Runs the filters that the request has not passed yet. After a wait for a delay or for the body, the
    // request comes through this function again.
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    // Says why a request cannot go to the next layer now.
    using Stop = std::variant<Failed, filters::LocalResponse, filters::Delay, filters::NeedBody>;

    class StoppedRequest;

    // Returns no value if the request has passed all filters in time.
    std::optional<Stop> run_filters(Request& request);

    WorkerContext& worker_;
    const AwaitBody await_body_;
    const Ref<Layer> next_;
};

}  // namespace outrider::proxy
