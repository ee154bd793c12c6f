// Manages one worker's pipelined HTTP/1.1 connections to a cluster ([cluster.pipelining]). A request that is
// not pipelined takes a "pooled" connection of the Http1Pool instead.
//
// A request joins the endpoint's connection with the fewest requests, even one that is still connecting.
// While no connection is idle, the pool opens another, up to `connections`. A stalled or closing connection
// does not count, so a new one replaces it.
//
// Only GET and OPTIONS without a body are pipelined. A request behind a stalled or broken response must be
// sent again or fail, and a PUT that is sent again could overwrite a later write.
//
// If a response body is shorter than its Content-Length, its client receives bytes of the following
// responses. To keep responses from leaking between users, a connection carries the requests of one user at a
// time. Anonymous requests count as one user, until one of them gets a cookie. From then on no anonymous
// request is pipelined, because even one client connection may come from a proxy with many users.
//
// Clients may give many requests one X-Request-Id. Such requests never share a connection, because the echoed
// id would not show that their responses were swapped.
#pragma once

#include "proxy/upstream/pipeline_driver.h"
#include "proxy/upstream/pool_context.h"

namespace outrider::proxy {

class PipelinePool final : private PipelineOwner {
  public:
    explicit PipelinePool(PoolContext& context) : context_(context) {}

    // Returns a pipelined stream, or null if the request must take a pooled connection. That depends on the
    // request, on PipelineSupport, on PipelineSpeed, and on the capacity left within `depth`. If this
    // function sets `group`, the caller must call record() when the request ends, even after a null result.
    http::ClientStream* begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                              const http::RequestHead& head, PipelineUser user, RequestTag tag,
                              PipelineGroup& group);

    // Adds a request's latency to the comparison of pipelined and pooled requests, and logs
    // a changed verdict.
    void record(Endpoint& endpoint, PipelineSpeed::Measurement measurement);

    // Makes the endpoint's connections refuse new requests, and close after their last response.
    static void retire(Endpoint& endpoint);

    // Lets an endpoint that did not echo a request's id try pipelining again at once.
    static void forget_missing_echo(Endpoint& endpoint);

    // Counts the requests on all pipelined connections to the endpoint.
    static std::size_t in_flight(const Endpoint& endpoint);

    // Returns a static text that says why all requests, or all anonymous ones, take pooled connections. The
    // text is empty while pipelining works.
    std::string_view why_pooled(const Endpoint& endpoint) const;

  private:
    // Returns false once a response of this cluster has set a new cookie for `user`. That user may stand for
    // several people, who must not see each other's cookies.
    bool may_share(PipelineUser user) const {
        const CookieUsers* const known = context_.cookie_users.get();
        if (known == nullptr) return true;
        const bool got_cookie = user.anonymous ? known->anonymous.load() : known->contains(user.digest);
        return !got_cookie;
    }

    // Connections and their requests can outlive a reload that turns pipelining off.
    config::PipeliningSettings limits() const {
        return context_.settings.pipelining.value_or(config::PipeliningSettings{});
    }

    // With `connections = 1`, speeds are not compared. That setting guarantees a single order for all
    // requests, and a pooled request could get ahead of the others.
    bool compares_speed() const { return limits().connections > 1; }

    bool has_room_in_pool(const Endpoint& endpoint) const;
    // Returns the connection that the request joins, which may be new. Returns null if none has capacity.
    // `client_tag` has no value if Outrider has generated the request's id, which is then unique.
    UpstreamPipeline* choose(const Ref<Endpoint>& endpoint, PipelineUser user,
                             std::optional<RequestTag> client_tag);
    // Returns true if another connection may open. `active` counts those that are not ending.
    bool may_open(const Endpoint& endpoint, std::size_t active) const;
    UpstreamPipeline& open(const Ref<Endpoint>& endpoint);
    void report_fallback(const UpstreamPipeline& connection, std::string_view reason) const;
    void report_recovery(const Endpoint& endpoint) const;

    void on_pipeline_progress(PipelineDriver& driver) override;
    void on_pipeline_stalled(PipelineDriver& driver) override;
    void on_pipeline_gone(PipelineDriver& driver) override;
    void on_pipeline_closed(PipelineDriver& driver) override;

    PoolContext& context_;
};

}  // namespace outrider::proxy
