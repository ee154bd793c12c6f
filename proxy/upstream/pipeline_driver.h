// Drives a pipelined connection by the rules of Pipeline. The rules say which requests may join, and
// what happens to those in flight when the connection ends.
//
// The owner decides how many connections exist and which one a request takes (pipeline_pool.h).
//
// Invariants
//   * the policy and the connection hold the same requests, in the same order
//   * the owner gets on_pipeline_gone() once, with pipeline().ended() set, and then on_pipeline_closed()
#pragma once

#include "base/http1/pipelined_connection.h"
#include "proxy/upstream/pipeline.h"

namespace outrider::proxy {

class PipelineDriver;

// Receives the events of the connections that it owns.
class PipelineOwner {
  public:
    // Reports that a response is complete, or that a request was cancelled.
    virtual void on_pipeline_progress(PipelineDriver& connection) = 0;

    // Reports that the front response has stalled, and will be the connection's last. The later requests have
    // been handed back for a resend.
    virtual void on_pipeline_stalled(PipelineDriver& connection) = 0;

    // Reports that the connection has ended.
    virtual void on_pipeline_gone(PipelineDriver& connection) = 0;

    // Reports that the socket has closed. The owner must now delete the connection.
    virtual void on_pipeline_closed(PipelineDriver& connection) = 0;

  protected:
    ~PipelineOwner() = default;
};

class PipelineDriver : public http::PipelinedConnection {
  public:
    // `owner`, `limits` and `scratch` must outlive the connection. Pipeline explains `depth` and `order`.
    PipelineDriver(uv::Loop& loop, PipelineOwner& owner, const http::ParserLimits& limits,
                   http::ParserScratch& scratch, std::size_t depth, ResponseOrder order)
        : PipelinedConnection(loop, limits, scratch), owner_(owner), pipeline_(depth, order) {}

    ~PipelineDriver() override = default;

    // Returns why no request can join now, or kNone.
    Pipeline::Refusal refusal() const;

    // Adds a request, and returns its stream. refusal() must be kNone, and the caller must write the whole
    // request next. The method must not be HEAD.
    http::ClientStream& join(http::ClientHandler& handler, RequestTag tag);

    // Abandons a request. A retired connection closes if no other handler awaits a response.
    void cancel_request(Id id) override;

    // Refuses new requests, and closes the connection after its last response.
    void retire();

    // Refuses new requests, and closes the connection after the next complete response. The later requests
    // are then handed back.
    void end_after_response() {
        retired_ = true;
        ends_early_ = true;
    }

    const Pipeline& pipeline() const { return pipeline_; }

  private:
    void on_peer_expiring() override { retire(); }
    std::size_t sendable(std::size_t pair_bytes) const override { return pipeline_.sendable(pair_bytes); }
    bool front_may_be_discarded() const override { return pipeline_.awaits_proof(); }
    bool may_follow_excess_bytes() const override { return pipeline_.completed() != 0; }
    void on_request_sending(Id id) override { pipeline_.sending(PipelineRequestId{id}); }
    void on_request_sent(Id id) override { pipeline_.sent(PipelineRequestId{id}); }
    void on_request_abandoned(Id id) override { pipeline_.cancel_request(PipelineRequestId{id}); }
    bool accept_response(const http::ResponseHead& head, bool keep_alive) override;
    bool on_response_complete() override;
    void on_pipeline_stalled() override;
    void on_pipeline_end(EndReason why) override;
    void on_gone() override { owner_.on_pipeline_gone(*this); }
    void on_closed() override { owner_.on_pipeline_closed(*this); }
    void resend_or_fail(const Unfinished& unfinished);

    PipelineOwner& owner_;
    Pipeline pipeline_;
    Id next_ = 1;
    bool retired_ = false;
    bool ends_early_ = false;
};

}  // namespace outrider::proxy
