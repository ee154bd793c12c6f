// A cluster's pipelined HTTP/1.1 connections ([cluster.channel]).
//
// A request joins the endpoint's connection with the fewest requests, even one that is still connecting.
// While none is idle, the pool opens another, up to `connections`. A connection that takes no more requests
// (it has stalled, or is closing) does not count, so a new one replaces it.
//
// Only GET and OPTIONS without a body are pipelined. A request behind a stalled or broken response must be
// sent again or fail, and a PUT that is sent again could undo a later write. On a connection of its own, a
// write suffers neither because of another request.
#pragma once

#include "proxy/upstream/pipeline_driver.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::proxy {

class PipelinePool final : private PipelineOwner {
  public:
    explicit PipelinePool(PoolContext& context) : context_(context) {}

    // Begins a request, or returns null if it needs a connection of its own. That depends on the request, on
    // the endpoint's support for pipelining (policy::PipelineSupport), and on room within `depth`.
    http::ClientStream* begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head);
    // The endpoint's connections take no more requests, and close after their last response.
    static void retire(Endpoint& endpoint);
    static std::size_t in_flight(const Endpoint& endpoint);

  private:
    UpstreamPipeline* choose(const Ref<Endpoint>& endpoint);
    bool may_open(const Endpoint& endpoint, std::size_t active) const;
    UpstreamPipeline& open(const Ref<Endpoint>& endpoint);

    void on_pipeline_progress(PipelineDriver& driver) override;
    void on_pipeline_stalled(PipelineDriver& driver) override;
    void on_pipeline_gone(PipelineDriver& driver, bool start_alone) override;
    void on_pipeline_closed(PipelineDriver& driver) override;

    PoolContext& context_;
};

}  // namespace outrider::proxy
