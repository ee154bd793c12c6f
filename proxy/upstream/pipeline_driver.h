// Drives a pipelined connection by the rules of policy::Pipeline. The rules say which requests may join, and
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

class PipelineOwner {
  public:
    // A request has left the pipeline: its response is complete, or it was abandoned.
    virtual void on_pipeline_progress(PipelineDriver& connection) = 0;
    // The first response has stalled, and is the connection's last. The later requests have been returned.
    virtual void on_pipeline_stalled(PipelineDriver& connection) = 0;
    // If `start_alone`, the replacement connection must start with a single request.
    virtual void on_pipeline_gone(PipelineDriver& connection, bool start_alone) = 0;
    virtual void on_pipeline_closed(PipelineDriver& connection) = 0;  // delete it

  protected:
    ~PipelineOwner() = default;
};

class PipelineDriver : public http::PipelinedConnection {
  public:
    PipelineDriver(uv::Loop& loop, PipelineOwner& owner, const http::ParserLimits& limits,
                   http::ParserScratch& scratch, std::size_t depth, policy::Pipeline::Start start)
        : PipelinedConnection(loop, limits, scratch), owner_(owner), pipeline_(depth, start) {}
    ~PipelineDriver() override = default;

    // Returns why a request cannot be pipelined now.
    policy::Pipeline::Refusal refusal() const;
    // Requires that refusal() is kNone. The caller must write the whole request next.
    http::ClientStream& join(http::ClientHandler& handler, bool head);
    // In addition to the base class, this closes a retired connection when no handler awaits a response.
    void cancel_request(Id id) override;
    // Refuses new requests, and closes the connection after its last response.
    void retire();
    // Closes the connection as soon as a response is complete, and returns the later requests.
    void end_after_response() {
        retired_ = true;
        ends_early_ = true;
    }

    const policy::Pipeline& pipeline() const { return pipeline_; }

  private:
    void on_peer_expiring() override { retire(); }
    bool sends_alone() const override { return pipeline_.alone(); }
    void on_request_sending(Id id) override { pipeline_.sending(policy::PipelineRequestId{id}); }
    void on_request_sent(Id id) override { pipeline_.sent(policy::PipelineRequestId{id}); }
    void on_request_abandoned(Id id) override { pipeline_.cancel_request(policy::PipelineRequestId{id}); }
    bool accept_response(std::uint8_t version_minor, bool keep_alive) override;
    bool on_response_complete() override;
    void on_pipeline_stalled() override;
    void on_pipeline_end(EndReason why) override;
    void on_gone() override { owner_.on_pipeline_gone(*this, start_alone_); }
    void on_closed() override { owner_.on_pipeline_closed(*this); }
    void resend_or_fail(const policy::Unfinished& unfinished);

    PipelineOwner& owner_;
    policy::Pipeline pipeline_;
    Id next_ = 1;
    bool start_alone_ = false;
    bool retired_ = false;
    bool ends_early_ = false;
};

}  // namespace outrider::proxy
