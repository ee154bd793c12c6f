// A cluster's pipelined HTTP/1.1 connections ([cluster.channel]).
//
// A request joins the endpoint's connection with the fewest requests, even one that is still connecting.
// While none is idle, the pool opens another, up to `connections`. A connection that takes no more requests
// (it has stalled, or is closing) does not count, so a new one replaces it.
//
// Only GET and OPTIONS without a body are pipelined. A request behind a stalled or broken response must be
// sent again or fail, and a PUT that is sent again could undo a later write. On a connection of its own, a
// write suffers neither because of another request.
//
// A body that is shorter than its Content-Length continues with the next responses. So a connection carries
// the requests of one user at a time. Anonymous requests count as one user, until one of them gets a cookie.
// From then on none is pipelined, because even one client connection may come from a proxy with many users.
#pragma once

#include "proxy/upstream/pipeline_driver.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::proxy {

class PipelinePool final : private PipelineOwner {
  public:
    explicit PipelinePool(PoolContext& context) : context_(context) {}

    // Begins a request, or returns null if it needs a connection of its own. That depends on the request, on
    // the endpoint's support for pipelining (policy::PipelineSupport), on its speed (policy::PipelineSpeed),
    // and on room within `depth`. If this function sets `group`, the caller must record() the request's
    // latency, also after null.
    http::ClientStream* begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head, policy::PipelineUser user,
                              policy::PipelineGroup& group);
    void record(Endpoint& endpoint, policy::PipelineSpeed::Measurement measurement);
    // The endpoint's connections take no more requests, and close after their last response.
    static void retire(Endpoint& endpoint);
    static std::size_t in_flight(const Endpoint& endpoint);
    // Says why all requests, or all anonymous ones, take pooled connections. Empty if neither is the case.
    std::string_view why_pooled(const Endpoint& endpoint) const;

  private:
    bool may_share(policy::PipelineUser user) const {
        const CookieUsers* const known = context_.cookie_users.get();
        if (known == nullptr) return true;
        const bool got_cookie = user.anonymous ? known->anonymous.load() : known->contains(user.digest);
        return !got_cookie;
    }
    // A single connection promises one order of all requests, and a pooled request could overtake.
    bool compares_speed() const { return context_.settings.channel.connections > 1; }
    bool has_room_in_pool(const Endpoint& endpoint) const;
    UpstreamPipeline* choose(const Ref<Endpoint>& endpoint, policy::PipelineUser user);
    bool may_open(const Endpoint& endpoint, std::size_t active) const;
    UpstreamPipeline& open(const Ref<Endpoint>& endpoint);

    void on_pipeline_progress(PipelineDriver& driver) override;
    void on_pipeline_stalled(PipelineDriver& driver) override;
    void on_pipeline_gone(PipelineDriver& driver, bool start_alone) override;
    void on_pipeline_closed(PipelineDriver& driver) override;

    PoolContext& context_;
};

}  // namespace outrider::proxy
