// A call gets one response, or one failure, from a cluster. It finds an endpoint or waits for one, makes attempts, retries and
// hedges. It knows no client.
//
// Invariants:
//   * a call has one attempt at a time, and two while it hedges; the first head that is accepted decides which one wins
//   * a request of which nothing was sent is tried again until the cluster's `hold` is over (connect_again)
//   * a request that was sent is sent again only as a retry (policy::decide_retry), as a hedge (policy::hedge_after), or once
//     when its connection ended without a response and a second copy does no harm (may_try_again)
//   * a request that an HTTP/2 upstream has not processed counts as not sent, and is sent once more (send_elsewhere)
//   * a call never forgets an attempt that may have been executed: a response takes back only its own attempt
//   * body bytes in either direction are written at once, or their source is paused
//   * when a call ends, its attempts end, too, and its places in the waiting list and under the adaptive limit are free
#pragma once

#include <optional>

#include "base/timer_wheel.h"
#include "filters/policy/retry.h"
#include "proxy/request/attempt.h"
#include "proxy/request/request.h"
#include "proxy/request/response.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Mirror;
class Worker;

class Call final : public ResponseSource, private RequestBody::Reader, private Waiter, private Timer {
  public:
    Call(Worker& worker, const Ref<Request>& request, ResponseSink& sink);
    ~Call() override;

    void start() override;
    void pause() override;
    void resume() override;
    void expire() override;

    // For Worker::cut_guarded().
    bool concerned(const std::string& group, Cut which) const;
    void cut();

    // For its attempts.
    void attempt_ready(Attempt& attempt);
    void attempt_head(Attempt& attempt, http::ResponseHead& head);
    void attempt_end(Attempt& attempt, std::span<const http::Field> trailers);
    void attempt_failed(Attempt& attempt, const http::ClientFailure& failure);
    Worker& worker() const { return worker_; }
    Request& request() const { return *request_; }
    ResponseSink& sink() const { return sink_; }

  private:
    // What the call does besides an attempt that runs.
    enum class Phase : std::uint8_t {
        kNone,
        kWaiting,  // on the cluster's waiting list
        kBackoff,  // before the next attempt
        kHedging,  // before a second attempt beside the first
    };

    void leave() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override;
    std::size_t request_limit() const override;
    void on_may_start() override;
    void on_timeout(Instant now) override;

    void start_mirror();
    void begin_attempt(bool fresh, bool released = false);
    void try_endpoint(Attempt& attempt, const Ref<Endpoint>& endpoint, bool fresh);
    StreamOptions stream_options(const config::ClusterSettings& cluster) const;
    Admission admit(Ref<Endpoint>& endpoint);
    void wait_for(Admission why);
    std::optional<Failure> forbidden() const;
    bool lead_is_over();
    void learn(http::ResponseHead& head) const;
    bool told_elsewhere(Attempt& attempt, const http::ResponseHead& head);
    bool take_place();
    void give_place_back();
    void arm_hedge();
    void hedge();
    void enter(Phase phase, Duration time);
    void leave_phase();
    void give_up(bool failed);
    void give_up_attempts(bool failed);
    void accept(Attempt& attempt, int status);
    void begin_tunnel(Attempt& attempt, http::ResponseHead& head);

    void start_request(http::ClientStream& stream, Duration attempt_time) const;
    void finish_request(Attempt& attempt) const;

    Attempt* running();
    const Attempt* running() const { return const_cast<Call*>(this)->running(); }
    std::uint32_t sent_attempts() const { return attempts_ - unconnected_ - unprocessed_; }
    std::size_t kept_body_max() const;
    Duration per_try_timeout() const;
    bool may_ride(const Attempt& attempt) const;
    void not_delivered() { request_->sent = --delivered_ != 0; }
    bool not_executed(const http::ResponseHead& head) const;
    bool hides_earlier_attempt(const http::ResponseHead& head) const;
    bool connect_again(const http::ClientFailure& failure);
    bool send_elsewhere(const Attempt& attempt, const http::ClientFailure& failure);
    bool may_try_again(const http::ClientFailure& failure) const;
    bool repeats_answer(Attempt& attempt, const http::ResponseHead& head);
    std::optional<Duration> wait_to_try_again(const policy::AttemptResult& result);
    void fail(Failure failure, std::string_view detail = {}, Duration retry_after = {});

    // A follower's read waits for no endpoint: the leader answers it.
    Duration hold() const { return request_->needed ? Duration(0) : request_->cluster().limits.hold; }
    // Any client may send grpc-timeout, so its end says nothing about the upstream's health or load.
    bool client_set_deadline() const {
        return request_->context.grpc && request_->context.time_left != route().timeout;
    }
    bool guarded() const { return request_->pass || forwards(); }
    bool forwards() const { return !route().forwards.empty(); }
    const config::RouteSettings& route() const { return *request_->route->settings; }
    const PolicyCells& cells() const { return request_->policy_cells(); }
    const filters::RoutePolicies& policies() const { return *request_->context.policies; }

    Worker& worker_;
    const Ref<Request> request_;
    ResponseSink& sink_;
    Ref<WorkerCluster> cluster_;
    Attempt first_;
    std::optional<Attempt> second_;  // while it hedges, or has hedged
    Attempt* winner_ = nullptr;      // whose response the sink gets
    Mirror* mirror_ = nullptr;       // while the request is being sent
    Instant tried_since_{};          // the first attempt's begin
    Instant head_at_{};              // when the winner's head came
    Instant held_until_{};           // when waiting for an endpoint ends
    std::uint64_t hash_ = 0;         // of the key that picks the endpoint
    filters::LimitPlace place_;      // under the route's adaptive limit
    std::uint32_t attempts_ = 0;
    std::uint32_t unconnected_ = 0;  // attempts that got no connection
    std::uint8_t unprocessed_ = 0;   // attempts that send_elsewhere() made up for
    bool was_refused_ = false;       // one of them was sent
    std::uint32_t delivered_ = 0;    // attempts that may take effect
    config::Protocol protocol_{};
    std::optional<Failure> no_connection_;  // why the last of them got none
    Phase phase_ = Phase::kNone;
    bool was_held_ = false;     // waited for an endpoint or a connection
    bool shook_again_ = false;  // after a failed TLS handshake
    bool fresh_ = false;        // the next attempt takes a new connection
    bool tunnel_ = false;
    bool speaks_grpc_ = false;      // by the response's content type
    bool grpc_status_due_ = false;  // in the trailers
    bool timed_out_ = false;        // no response, or no whole one, for want of time
};

// The innermost layer. Its calls come from the worker's pool, so that a plain request allocates nothing.
class CallLayer final : public Layer {
  public:
    explicit CallLayer(Worker& worker) : worker_(worker) {}
    Pending ask(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    Worker& worker_;
};

}  // namespace outrider::proxy
