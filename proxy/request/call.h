// A call gets one response, or one failure, from a cluster. It finds an endpoint or waits for one, and
// makes attempts until one succeeds or no retry is allowed. It knows no client.
//
// Invariants:
//   * a call has one attempt at a time, and accepts at most one response
//   * a request is sent again only as policy::next_step decides or after a pause, and always with its whole
//   body
//   * a call never forgets an attempt that may have been executed: a "not executed" response clears only its
//     own attempt
//   * body bytes in either direction are written at once, or reads from their source are disabled
//   * a timeout does not end a sent attempt of a whole request that owns a key; the attempt becomes late,
//     and no further one begins
//   * when a call ends, it cancels its attempt and leaves the cluster's queue
//
// At level `debug` a call logs each of its decisions with the request's id.
#pragma once

#include <optional>

#include "base/debug_log.h"
#include "base/list.h"
#include "base/log.h"
#include "base/timer_wheel.h"
#include "filters/retry/next_step.h"
#include "proxy/request/attempt.h"
#include "proxy/request/pause_policy.h"
#include "proxy/request/request.h"
#include "proxy/request/response.h"
#include "proxy/request/stream_kind.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class WorkerContext;

struct AttemptOptions {
    bool fresh = false;     // needs a new connection
    bool released = false;  // comes from the cluster's queue
};

class Call final : public ResponseSource, private RequestBody::Reader, private Waiter, private Timer {
  public:
    Call(WorkerContext& worker, const Ref<Request>& request, ResponseSink& sink);

    void start() override;
    void read_disable() override;
    void read_enable() override;
    void expire() override;

    // Puts a call into WorkerContext::open_calls(), from its start until its response ends or fails.
    struct Link final : Linked {
        explicit Link(Call& of) : call(of) {}
        Call& call;
    };

    // These serve the visitors of WorkerContext::for_each_call().
    const WorkerCluster& cluster() const { return *cluster_; }
    // Returns null unless an attempt is active.
    const Endpoint* endpoint() const;
    policy::StreamKind stream_kind() const;
    bool is_download() const;
    // Each of these may end the call.
    void on_reload() { end_if_caller_removed(responded()); }
    void on_leader_change(const LeaderChange& change);
    // Returns true if the pause must wait for this call.
    bool on_pause_stage(const policy::PauseStage& stage);
    void on_pause_ended();
    // Ends a call whose stream_kind() is not kNone, in the way that makes its client reconnect.
    void end_stream();
    // Fails a call that waits in its cluster's queue, as if the cluster's `hold` were over.
    void fail_if_queued();
    void fail(Failure failure, std::string_view detail = {}, std::optional<Duration> retry_after = {});

    // The call's attempt calls these.
    // Returns true if the attempt should stop waiting for SETTINGS, so that another endpoint gets the
    // request.
    bool leaves_busy_server();
    void attempt_ready();
    void attempt_drained();
    void attempt_head(http::ResponseHead& head);
    bool attempt_early_end(std::span<const http::Field> trailers);
    void attempt_end(std::span<const http::Field> trailers);
    // An attempt that has timed out may still be active.
    void attempt_failed(const http::ClientFailure& failure);
    // A sidecar of another service has refused the attempt, which has ended.
    void attempt_misdirected(std::string_view reason);
    WorkerContext& worker() const { return worker_; }
    Request& request() const { return *request_; }

  private:
    // Names what the call waits for while it has no active attempt.
    enum class Wait : std::uint8_t {
        kNone,
        kQueue,     // in the cluster's pending queue
        kPause,     // beside that queue, but counted
        kRecalled,  // by a pause; not counted
        kProbe,     // for a probe connection's result
        kBackoff,   // before the next attempt
    };
    // Names the kind of the accepted response.
    enum class Response : std::uint8_t {
        kNone,  // no head was accepted yet
        kPlain,
        kEventStream,
        kTunnel,
        kGrpc,     // the trailers bring grpc-status
        kNotGrpc,  // likewise, despite another content type
    };
    // Says whether the request's body may go on after the response has ended.
    enum class Upload : std::uint8_t { kEndsWithResponse, kMayOutliveResponse, kOutlivesResponse };

    void cancel() override;
    void destroy() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override;
    std::size_t request_limit() const override;
    void on_may_start() override;
    void on_probe_end(bool refusing) override;
    void on_timeout(Instant now) override;

    void begin_attempt(AttemptOptions options = {});
    void try_endpoint(const Ref<Endpoint>& endpoint, bool fresh);
    StreamOptions stream_options(bool fresh) const;
    std::optional<Ref<Endpoint>> pinned_endpoint() const {
        return hooks_ ? hooks_->pinned_endpoint() : std::nullopt;
    }
    Admission admit(Ref<Endpoint>& endpoint);
    bool admitted_by_sink();
    void wait_for(Admission why);
    bool within_hold() const;
    void start_hold();
    // A key's owner is never sent twice, whatever its method. Neither is a batch, unless its route is safe.
    bool is_safe() const {
        return request_->is_read_only() && !request_->no_implicit_retry && !request_->owns_key();
    }
    void recall();
    void resend_recalled_soon();
    bool obeys_pause() const;
    bool held_by_pause() const { return cluster_->paused() && obeys_pause(); }
    bool too_late_after_pause() const;
    std::optional<Failure> forbidden() const;
    bool abort_if_revoked();
    http::ClientStream& output();
    void back_off(Duration time);
    void stop_waiting();
    bool continue_late(Failure timeout);
    void unregister();
    void cancel(bool failed);
    Response kind_of(const http::ResponseHead& head) const;
    void accept(Response kind, int status);
    bool responded() const { return response_ != Response::kNone; }
    bool awaits_grpc_status() const {
        return response_ == Response::kGrpc || response_ == Response::kNotGrpc;
    }
    void begin_tunnel(http::ResponseHead& head);

    void write_head(bool asks_go_ahead);
    bool keep_body_for_refusal();
    void finish_request();

    std::size_t kept_body_max() const;
    Duration per_try_timeout() const;
    bool can_pipeline() const;
    void not_delivered() { request_->sent = --history_.delivered != 0; }
    void attempt_refused(Failure why);
    void resend_or_fail(const http::ClientFailure& failure, const policy::AttemptResult& result);
    bool discard_response(const http::ResponseHead& head);
    policy::Step decide(const policy::AttemptResult& result, std::string_view error = {});
    void log_step(std::string_view event, const policy::Step& step) const;
    void resend(const policy::Step& step);
    bool end_if_caller_removed(bool response_flows);

    template <typename... Args>
    void debug(fmt::format_string<const Args&...> format, const Args&... args) const {
        if (debug_log_enabled()) [[unlikely]] {
            log_debug("request {}: {}", request_->context.request_id, fmt::format(format, args...));
        }
    }

    Duration hold() const { return request_->cluster().limits.hold; }
    const config::RouteSettings& route() const { return *request_->route->settings; }
    const PolicyMetrics& metrics() const { return request_->policy_metrics(); }
    const filters::RoutePolicies& policies() const { return *request_->context.policies; }

    WorkerContext& worker_;
    const Ref<Request> request_;
    Ref<CallHooks> hooks_;  // may be null
    Ref<WorkerCluster> cluster_;
    Link link_{*this};
    Attempt attempt_{*this};
    http::ClientFailure probed_failure_;  // awaits a probe's result
    Instant head_at_{};                   // when the accepted head came
    std::optional<Instant> held_until_;   // deadline for getting an endpoint
    std::uint64_t hash_ = 0;              // picks the endpoint
    policy::CallHistory history_;
    config::Protocol protocol_{};
    std::optional<Failure> no_connection_;  // the last connect failure
    Wait wait_ = Wait::kNone;
    Response response_ = Response::kNone;
    Upload upload_ = Upload::kEndsWithResponse;
    bool keeps_body_ = false;  // a key or batch buffered it
    bool was_held_ = false;    // was in the cluster's queue
    bool was_paused_ = false;  // by `outrider pause`
    bool fresh_ = false;       // next attempt connects afresh
};

// The innermost layer. Its calls come from the worker's pool, so that a plain request allocates nothing.
class CallLayer final : public Layer {
  public:
    explicit CallLayer(WorkerContext& worker) : worker_(worker) {}
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    WorkerContext& worker_;
};

}  // namespace outrider::proxy
