#include "proxy/leader_routing/forward_layer.h"

#include <algorithm>
#include <optional>
#include <string>

#include "base/debug_log.h"
#include "base/http/field_names.h"
#include "base/http/service_field.h"
#include "base/log.h"
#include "base/member_timer.h"
#include "control/leadership/handover.h"
#include "proxy/layers/relay.h"
#include "proxy/request/call_hooks.h"
#include "proxy/request/members.h"
#include "proxy/request/worker_context.h"
#include "proxy/snapshot/leader_state.h"

namespace outrider::proxy {

namespace {

// A safe request is retried on at most this many other leaders, because the request itself may be what
// crashes them.
constexpr unsigned kLeaderRetriesMax = 2;

// A waiting request checks this often whether its partition has a usable leader.
constexpr Duration kLeaderCheckInterval = std::chrono::milliseconds(10);

constexpr std::string_view kRefusedByLeader =
    "The leader's sidecar rejected this member, because it has a different secret or belongs to another "
    "service.";

// True if the call ran out of time before it got a connection for its next attempt.
bool found_no_connection(Failure failure) {
    return failure == Failure::kNoEndpoint || failure == Failure::kConnectRefused ||
           failure == Failure::kConnectTimeout;
}

bool may_wait_for_go_ahead(const http::RequestHead& head) {
    if (head.framing == http::Framing::kLength) return head.content_length > RequestBody::kBeforeGoAhead;
    return head.framing != http::Framing::kNone;
}

}  // namespace

// Makes a call use the leader as its only endpoint (see call_hooks.h). If one of the hooks returns
// Failure::kNotLeading, the layer looks for the leader again and starts a new call.
class ForwardLayer::Hooks final : public CallHooks {
  public:
    Hooks(const Request& request, WorkerCluster& cluster)
        : state_(*request.route->leader_states[request.partition]),
          cluster_(cluster),
          secured_(request.context.secured),
          asks_go_ahead_(may_wait_for_go_ahead(request.head())) {}

    // True if the request must wait in the layer, and not in the cluster's queue.
    bool waits_in_layer() const {
        if (state_.hands_over() || (!is_probe_ && state_.refusals.recent(now()))) return true;
        return !leader() && !cluster_.no_endpoint();
    }

    // After the leader has rejected a request, the other requests wait. One of them at a time is sent as a
    // probe, to find out whether the leader accepts requests again. Returns true if this request becomes the
    // probe.
    bool take_probe() {
        is_probe_ = state_.refusals.recent(now()) && state_.refusals.take_probe(now());
        return is_probe_ && !waits_in_layer();
    }
    bool knows_leader() const { return !state_.leader().empty(); }

    // Starts counting the waiting time against `hold`. Call this whenever the request waits. A planned
    // handover resets the count.
    void count_wait() {
        if (state_.hands_over() || state_.refusals.planned(now())) {
            clock_.restart(now());
        } else {
            clock_.run(now());
        }
    }
    Duration hold_left() const { return state_.hold() - clock_.spent(now()); }
    void on_accepted() {
        if (!is_probe_) return;
        is_probe_ = false;
        state_.refusals.clear();
    }

    // A handshake gives nothing away, so requests keep probing with it until the leader changes.
    void on_failed_handshake(const Endpoint& with) {
        is_probe_ = false;
        if (leads(with)) state_.refusals.record(now(), /*planned=*/false);
    }

    // A probe would give a request to the other server, so all requests wait for the next leader.
    void on_other_server(const Endpoint& at) {
        is_probe_ = false;
        if (leads(at)) state_.refusals.suspend(now(), state_.hold());
    }

    std::optional<Failure> check_start(bool) const override {
        return waits_in_layer() ? std::optional(Failure::kNotLeading) : std::nullopt;
    }
    std::optional<Failure> check_change(const LeaderChange& change, CallState call) const override {
        if (change.partition != state_.group() || call.awaited == nullptr || leads(*call.awaited)) return {};
        if (!call.sent) return Failure::kNotLeading;
        const bool lost = change.scope == AbortScope::kForwarded && state_.former_leaders_overdue();
        return lost ? std::optional(Failure::kLeaderLost) : std::nullopt;
    }
    std::optional<Ref<Endpoint>> required_endpoint() const override { return leader(); }
    std::optional<Instant> hold_until() const override { return now() + hold_left(); }

    void write_fields(http::HeadWriter& out) const override {
        // The request now goes to a leader, and its time there does not count against `hold`.
        clock_.stop(now());
        out.field(http::kMemberField, state_.password());
        if (asks_go_ahead_) out.field(http::kGoAheadField, "?1");
    }

    // The other sidecar responds with 421 if it is not the leader, or if it has a different secret.
    std::optional<Failure> on_head(http::ResponseHead& head, const Endpoint& from) override {
        if (head.status != 421 && leads(from)) state_.on_leader_responded();
        const std::string_view why = head.status == 421 ? head.value_of(http::kMemberField) : "";
        if (why.empty()) {
            on_accepted();
            return {};
        }

        is_probe_ = false;
        if (why == kMemberInterrupted) return Failure::kMisdirected;
        if (why != kMemberRefused) {
            if (leads(from)) state_.refusals.record(now(), why == kMemberHandsOver);
            if (why == kMemberHandsOver) clock_.restart(now());
            return Failure::kNotLeading;
        }

        if (state_.refusal_log.allows(now())) {
            log_error(
                "{}: the leader at {} rejected this sidecar's Outrider-Member: the leader has a different "
                "secret or belongs to another service. Give each service its own group name, and all members "
                "of a group the same secret",
                state_.group(), from.address.id);
        }

        return Failure::kWrongMember;
    }

  private:
    Instant now() const { return cluster_.loop().now(); }
    bool leads(const Endpoint& endpoint) const { return endpoint.address.id == state_.leader(); }
    Ref<Endpoint> leader() const {
        for (const Ref<Endpoint>& endpoint : cluster_.all()) {
            const EndpointAddress& address = endpoint->address;
            if (leads(*endpoint) && tls::uses_certificates(address.tls.mode) == secured_ &&
                address.health->usable())
                return endpoint;
        }
        return {};
    }

    LeaderState& state_;
    WorkerCluster& cluster_;
    const bool secured_;
    const bool asks_go_ahead_;
    mutable leadership::HoldClock clock_;
    bool is_probe_ = false;
};

// Alternates between waiting for a leader and calling that leader, until a response begins or the request
// fails.
class ForwardLayer::ForwardedRequest final : public Relay {
  public:
    ForwardedRequest(ForwardLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink),
          layer_(layer),
          cluster_(*request->configuration->clusters[request->route->clusters.front()]),
          hooks_(new Hooks(*request, cluster_)) {}

    void start() override {
        request_->hooks = Ref<CallHooks>(hooks_.get());
        call_or_wait();
    }

  private:
    void on_progress(Progress progress) override {
        if (progress == Progress::kWaiting) hooks_->count_wait();
        sink().on_progress(progress);
    }
    void on_informational(http::ResponseHead& head) override;
    void on_head(http::ResponseHead& head) override {
        response_began_ = true;
        stop_waiting();
        sink().on_head(head);
    }
    void on_failed(const Failed& failed) override;
    uv::TcpStream* splice_sink() override { return sink().splice_sink(); }
    void stop_waiting() override {
        loop().cancel(leader_check_timer_);
        loop().cancel(go_ahead_deadline_);
        if (!waiting_) return;
        waiting_ = false;
        cluster_.release_pending();
    }
    void call_or_wait();
    void arm_go_ahead_deadline();
    void check_go_ahead();
    bool decide_retry(Failure failure);
    void fail(Failure failure, std::string_view detail = {});

    ForwardLayer& layer_;
    WorkerCluster& cluster_;
    const Ref<Hooks> hooks_;
    MemberTimer<&ForwardedRequest::call_or_wait> leader_check_timer_{*this};   // only between calls
    MemberTimer<&ForwardedRequest::check_go_ahead> go_ahead_deadline_{*this};  // only during a call
    std::string handshake_failure_;                                            // of the latest call
    unsigned retries_ = 0;
    bool response_began_ = false;
    bool waiting_ = false;  // counts against max_pending
};

ResponseHandle ForwardLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new ForwardedRequest(*this, request, sink));
}

void ForwardLayer::ForwardedRequest::call_or_wait() {
    hooks_->count_wait();
    const Duration left = hooks_->hold_left();
    if (!hooks_->waits_in_layer() || (left > Duration(0) && hooks_->take_probe())) {
        stop_waiting();
        request_->body.await_go_ahead();
        arm_go_ahead_deadline();
        start_inner(*layer_.next_);
        return;
    }

    if (left <= Duration(0)) {
        fail(Failure::kNoLeader, handshake_failure_);
        return;
    }

    if (!waiting_) {
        if (!cluster_.reserve_pending()) {
            cluster_.metrics().overflow_pending->add();
            fail(Failure::kTooManyPending);
            return;
        }
        waiting_ = true;
        request_->waits_for = WaitsFor::kLeader;
        if (debug_log_enabled()) log_debug("request {}: waiting for a leader", request_->context.request_id);
        if (request_->attempts == 0) cluster_.metrics().held->add();
        sink().on_progress(Progress::kWaiting);
    }

    loop().schedule(leader_check_timer_, std::min(left, kLeaderCheckInterval));
}

// Limits the wait for the go-ahead, the 102 response with which the leader asks for the rest of the body
// (request_body.h). The connection's own timeouts do not run during that wait, because the request is neither
// completely sent nor blocked on a write.
void ForwardLayer::ForwardedRequest::arm_go_ahead_deadline() {
    if (request_->body.complete()) return;
    const Duration limit = request_->read_timeout(request_->cluster());
    if (limit != Duration(0)) loop().schedule(go_ahead_deadline_, limit);
}

void ForwardLayer::ForwardedRequest::check_go_ahead() {
    if (request_->body.complete()) return;
    if (request_->sent && request_->body.read_disabled()) {
        expire();
        return;
    }
    arm_go_ahead_deadline();
}

void ForwardLayer::ForwardedRequest::on_informational(http::ResponseHead& head) {
    if (head.status != RequestBody::kGoAheadStatus || request_->head().framing == http::Framing::kNone) {
        sink().on_informational(head);
        return;
    }
    stop_waiting();
    hooks_->on_accepted();
    request_->body.on_go_ahead();
}

// Returns true if the request should be sent again after `failure`. Only retries after a lost leader count
// against kLeaderRetriesMax.
bool ForwardLayer::ForwardedRequest::decide_retry(Failure failure) {
    if (response_began_ || !request_->body.replayable()) return false;
    if (failure == Failure::kNotLeading) return true;
    hooks_->count_wait();
    if (found_no_connection(failure) || is_tls_failure(failure)) return hooks_->hold_left() > Duration(0);
    // After Failure::kLeaderLost, retry only if a new leader is known. If none is known, that failure is
    // reported only after `hold` has expired, so the request must not wait again.
    const bool lost = failure == Failure::kMisdirected || failure == Failure::kUpstreamReset ||
                      (failure == Failure::kLeaderLost && hooks_->knows_leader());
    if (!lost || !may_repeat_at_next_leader(*request_)) return false;
    ++retries_;
    return retries_ <= kLeaderRetriesMax;
}

void ForwardLayer::ForwardedRequest::on_failed(const Failed& failed) {
    if (failed.failure == Failure::kWrongMember) {
        fail(Failure::kNoLeader, kRefusedByLeader);
        return;
    }

    Failure failure = failed.failure;
    handshake_failure_.clear();
    if (is_tls_failure(failure)) {
        handshake_failure_ = "The TLS handshake with the leader's sidecar failed: " + failed.detail + ".";
        hooks_->on_failed_handshake(*request_->endpoint);
    } else if (failure == Failure::kUpstreamProtocol && request_->endpoint->address.health->misdirected()) {
        failure = Failure::kMisdirected;
        hooks_->on_other_server(*request_->endpoint);
    }

    if (!decide_retry(failure)) {
        if (handshake_failure_.empty()) {
            fail(failure, failed.detail);
        } else {
            fail(Failure::kNoLeader, handshake_failure_);
        }
        return;
    }

    if (debug_log_enabled())
        log_debug("request {}: the leader has changed or is unreachable; looking for the next one",
                  request_->context.request_id);
    release_inner();
    loop().cancel(go_ahead_deadline_);
    loop().schedule(leader_check_timer_, Duration(0));
}

// Translates the failure for the client, which needs to know whether its request may have reached a leader,
// but not what happened between the sidecars.
void ForwardLayer::ForwardedRequest::fail(Failure failure, std::string_view detail) {
    stop_waiting();
    const bool sent = request_->sent;
    const bool unchanged = failure == Failure::kRouteTimeout || failure == Failure::kHeadTooLarge;
    Failure for_client = failure;
    if (!unchanged) for_client = sent ? Failure::kLeaderLost : Failure::kNoLeader;
    sink().on_failed({.failure = for_client,
                      .detail = std::string(for_client == failure ? detail : ""),
                      .may_have_executed = sent});
}

}  // namespace outrider::proxy
