// An attempt sends a call's request to one endpoint and receives the response. It counts its outcome and
// updates the endpoint's health. The call decides what the outcome means for the request.
//
// Invariants:
//   * an attempt is active() from start() until its response ends, it fails or it is canceled; then it is
//     counted once
//   * per_try_timeout runs from the start until the response head, and restarts when the whole request was
//     sent
//   * a late attempt has no timeout of its own, and no longer affects the endpoint's health
#pragma once

#include <optional>

#include "base/http/client_stream.h"
#include "base/member_timer.h"
#include "filters/trace_ids.h"
#include "proxy/request/classify.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Call;

class Attempt final : private http::ClientHandler, private LateAttempt {
  public:
    explicit Attempt(Call& call) : call_(call) {}

    // The call gets attempt_ready() at once, or when the connection is established. `per_try_timeout`: 0 =
    // none.
    void start(const Ref<WorkerCluster>& cluster, const Ref<Endpoint>& endpoint, const StreamOptions& options,
               Duration per_try_timeout);

    bool active() const { return stream_ != nullptr; }
    bool head_sent() const { return head_sent_; }
    // True from the request's head until the attempt ends.
    bool in_flight() const { return active() && head_sent_; }
    http::ClientStream& stream() { return *stream_; }
    const http::ClientStream& stream() const { return *stream_; }

    void begin_sending();  // before the head is written
    // Makes the body wait for the endpoint's go-ahead (base/http/service_field.h), or for a timeout.
    void await_go_ahead();
    // Marks the whole request as sent. From now on, the attempt waits only for the endpoint.
    void request_sent();
    const Ref<Endpoint>& endpoint() const override { return endpoint_; }
    Instant began() const { return began_; }

    // The attempt goes on after its client's timeout, until it ends or the cluster needs its place.
    void make_late();
    bool late() const { return LateAttempt::in_list(); }

    // The response is complete, and its connection returns to the pool.
    void succeeded();
    // The response ended, but is invalid.
    void fail_invalid_response(const char* reason);
    // Ends an active attempt and counts it as `outcome`. If `failed`, it counts against the endpoint.
    void cancel(AttemptOutcome outcome, bool failed);
    // Reports the status to the endpoint's health. Called once, with the response head. A good status counts
    // only when the attempt ends, since the response may still be truncated.
    void record_status(int status);
    // Replaces the head's status with the status that the trailers of a gRPC call map to.
    void record_result(int status);

  private:
    void go_ahead();
    void on_per_try_timeout();

    void on_connected() override;
    bool waits_for_busy_server() override;
    void on_response_head(http::ResponseHead& head) override;
    void on_response_body(std::span<const std::string_view> slices) override;
    bool on_early_response_end(std::span<const http::Field> trailers) override;
    void on_response_end(std::span<const http::Field> trailers) override;
    void on_failed(const http::ClientFailure& failure) override;
    bool on_stalled(const http::ClientFailure& failure) override;
    void on_request_blocked() override;
    void on_request_drained() override;
    std::size_t response_capacity() override;
    bool occupies_endpoint() const override { return occupies_endpoint_; }
    void evict() override;
    bool is_endpoint_fault(const http::ClientFailure& failure) const;
    bool suggests_other_service(const http::ClientFailure& failure) const;
    void end(AttemptOutcome outcome, bool failed);
    void report_progress() const;
    void trace(AttemptOutcome outcome, bool failed) const;

    Call& call_;
    Ref<WorkerCluster> cluster_;
    Ref<Endpoint> endpoint_;
    http::ClientStream* stream_ = nullptr;
    MemberTimer<&Attempt::on_per_try_timeout> per_try_timer_{*this};
    MemberTimer<&Attempt::go_ahead> go_ahead_timer_{*this};
    Instant began_{};
    Duration per_try_timeout_{};
    std::optional<Duration> latency_;  // until the response's head
    policy::PipelineGroup pipeline_group_ = policy::PipelineGroup::kNone;
    bool head_sent_ = false;
    bool go_ahead_due_ = false;  // the next 102 is ours
    bool all_written_ = false;
    bool blocked_ = false;  // the upstream applies backpressure
    bool healthy_status_ = false;
    // As in ClientConnection::leave(), an HTTP/1.1 endpoint counts as busy until read_timeout expires.
    bool occupies_endpoint_ = false;
    std::optional<int> status_;  // of the response
    filters::SpanId span_{};     // of a traced request's attempt
};

}  // namespace outrider::proxy
