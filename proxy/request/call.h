// A call gets one response, or one failure, from a cluster. It finds an endpoint or waits for one, makes
// attempts, retries and hedges. It knows no client.
//
// Invariants:
//   * a call has one attempt at a time, and two while it hedges; the first head that is accepted decides
//     which one wins
//   * a request is sent again only as policy::next_step decides, or as a hedge (policy::hedge_after), and
//     always with its whole body
//   * a call never forgets an attempt that may have been executed: a "not executed" response clears only its
//     own attempt
//   * body bytes in either direction are written at once, or their source is paused
//   * a timeout does not end a sent attempt of a request that owns a key; the attempt becomes late, and no
//     further one begins
//   * when a call ends, it cancels its attempts, leaves the waiting list and releases its concurrency permit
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
#include "proxy/request/request.h"
#include "proxy/request/response.h"
#include "proxy/request/stream_kind.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Mirror;
class WorkerContext;

struct AttemptOptions {
    bool fresh = false;     // needs a new connection
    bool released = false;  // comes from the waiting list
};

class Call final : public ResponseSource, private RequestBody::Reader, private Waiter, private Timer {
  public:
    Call(WorkerContext& worker, const Ref<Request>& request, ResponseSink& sink);

    void start() override;
    void pause() override;
    void resume() override;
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
    // Each of these may end the call.
    void on_reload() { end_if_caller_removed(winner_ != nullptr); }
    void on_leader_change(const LeaderChange& change);
    void on_pause_ended();
    // Ends a call whose stream_kind() is not kNone, in the way that makes its client reconnect.
    void end_stream();
    void fail(Failure failure, std::string_view detail = {}, Duration retry_after = {});

    // The call's attempts call these.
    void attempt_ready(Attempt& attempt);
    void attempt_drained();
    void attempt_head(Attempt& attempt, http::ResponseHead& head);
    bool attempt_early_end(std::span<const http::Field> trailers);
    void attempt_end(Attempt& attempt, std::span<const http::Field> trailers);
    // An attempt that has timed out may still be active.
    void attempt_failed(Attempt& attempt, const http::ClientFailure& failure);
    // A sidecar of another service has refused the attempt, which has ended.
    void attempt_misdirected(Attempt& attempt, std::string_view reason);
    WorkerContext& worker() const { return worker_; }
    Request& request() const { return *request_; }

  private:
    // Names what the call waits for, apart from an active attempt.
    enum class Phase : std::uint8_t {
        kNone,
        kWaiting,  // on the cluster's waiting list
        kProbing,  // for a probe connection's result
        kBackoff,  // before the next attempt
        kHedging,  // before the hedged attempt
    };

    void cancel() override;
    void destroy() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override;
    std::size_t request_limit() const override;
    void on_may_start() override;
    void on_probe_end(bool refusing) override;
    void on_timeout(Instant now) override;

    void start_mirror();
    void begin_attempt(AttemptOptions options = {});
    void try_endpoint(Attempt& attempt, const Ref<Endpoint>& endpoint, bool fresh);
    StreamOptions stream_options(const config::ClusterSettings& cluster) const;
    std::optional<Ref<Endpoint>> pinned_endpoint() const {
        return hooks_ ? hooks_->pinned_endpoint() : std::nullopt;
    }
    Admission admit(Ref<Endpoint>& endpoint);
    void wait_for(Admission why);
    bool obeys_pause() const;
    bool held_by_pause() const { return cluster_->paused() && obeys_pause(); }
    bool too_late_after_pause() const;
    std::optional<Failure> forbidden() const;
    bool abort_if_revoked();
    http::ClientStream& output(Attempt& attempt) const;
    bool acquire_permit();
    void release_permit();
    void arm_hedge();
    void hedge();
    void enter(Phase phase, Duration time);
    void leave_phase();
    bool continue_late(Failure timeout);
    void release_permit_after(Failure failure);
    void leave_worker();
    void cancel(bool failed);
    void cancel_attempts(bool failed);
    void accept(Attempt& attempt, int status);
    void begin_tunnel(Attempt& attempt, http::ResponseHead& head);

    void start_request(http::ClientStream& stream, const Endpoint& endpoint, std::string_view claim,
                       bool asks_go_ahead = false) const;
    bool keep_body_for_refusal(Attempt& attempt);
    void finish_request(Attempt& attempt) const;

    Attempt* running();
    const Attempt* running() const { return const_cast<Call*>(this)->running(); }
    // Returns the other attempt of a hedge, if that attempt is active.
    Attempt* rival_of(const Attempt& attempt);
    std::size_t kept_body_max() const;
    Duration per_try_timeout() const;
    bool can_pipeline(const Attempt& attempt) const;
    void not_delivered() { request_->sent = --history_.delivered != 0; }
    void attempt_refused(Attempt& attempt, Failure why);
    void resend_or_fail(Attempt& attempt, const http::ClientFailure& failure,
                        const policy::AttemptResult& result);
    bool discard_response(Attempt& attempt, const http::ResponseHead& head);
    policy::Step decide(const Attempt& attempt, const policy::AttemptResult& result,
                        std::string_view error = {});
    void log_step(const Attempt& attempt, std::string_view event, const policy::Step& step) const;
    void resend(const policy::Step& step);
    bool end_if_caller_removed(bool response_flows);

    template <typename... Args>
    void debug(fmt::format_string<const Args&...> format, const Args&... args) const {
        if (debug_log_enabled()) [[unlikely]] {
            log_debug("request {}: {}", request_->context.request_id, fmt::format(format, args...));
        }
    }

    Duration hold() const { return request_->cluster().limits.hold; }
    // Any client may send grpc-timeout, so its end says nothing about the upstream's health or load.
    bool client_set_deadline() const {
        return request_->context.grpc && request_->context.time_left != route().timeout;
    }
    const config::RouteSettings& route() const { return *request_->route->settings; }
    const PolicyMetrics& metrics() const { return request_->policy_metrics(); }
    const filters::RoutePolicies& policies() const { return *request_->context.policies; }

    WorkerContext& worker_;
    const Ref<Request> request_;
    Ref<CallHooks> hooks_;  // may be null
    Ref<WorkerCluster> cluster_;
    Link link_{*this};
    Attempt first_;
    std::optional<Attempt> second_;  // the hedged attempt
    Attempt* winner_ = nullptr;      // whose response the sink gets
    Attempt* probed_ = nullptr;      // failed; awaits a probe's result
    http::ClientFailure probed_failure_;
    Mirror* mirror_ = nullptr;           // until the request is sent
    Instant first_attempt_at_{};         // start of the first attempt
    Instant head_at_{};                  // when the winner's head came
    Instant held_until_{};               // deadline for getting an endpoint
    std::uint64_t hash_ = 0;             // picks the endpoint
    filters::ConcurrencyPermit permit_;  // under the route's adaptive limit
    policy::CallHistory history_;
    config::Protocol protocol_{};
    std::optional<Failure> no_connection_;  // the last connect failure
    Phase phase_ = Phase::kNone;
    bool was_held_ = false;  // was on the waiting list
    bool was_paused_ = false;
    bool fresh_ = false;  // next attempt connects afresh
    bool tunnel_ = false;
    bool event_stream_ = false;
    bool accepts_upload_ = false;   // by the response's head
    bool response_ended_ = false;   // the request is still leaving
    bool speaks_grpc_ = false;      // by the response's content type
    bool grpc_status_due_ = false;  // in the trailers
    bool timed_out_ = false;        // no complete response in time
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
