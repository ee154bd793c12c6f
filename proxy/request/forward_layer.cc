#include "proxy/request/forward_layer.h"

#include <algorithm>
#include <optional>
#include <string>

#include "base/debug_log.h"
#include "base/http/field_names.h"
#include "base/log.h"
#include "proxy/leadership/leader_state.h"
#include "proxy/request/call_hooks.h"
#include "proxy/request/relay.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

// A body is kept up to this size until the response, because the leader may have changed.
constexpr std::size_t kForwardedBodyMax = 64 * 1024;

// A waiting request checks this often whether its partition has a usable leader.
constexpr Duration kLeaderCheckInterval = std::chrono::milliseconds(10);

constexpr std::string_view kRefusedByLeader =
    "The leader's sidecar refused this member, because it has another secret or belongs to another service.";

}  // namespace

// Pins a call to the leader. The failure kNotLeading asks the layer for another call.
class ForwardLayer::Hooks final : public CallHooks {
  public:
    Hooks(const Request& request, WorkerCluster& cluster)
        : state_(*request.route->leader_states[request.partition]),
          cluster_(cluster),
          hold_until_(request.began + state_.hold()),
          secured_(request.context.secured) {}

    // True if the cluster could serve other requests, but not this one.
    bool waits_alone() const { return !leader() && !cluster_.no_endpoint(); }

    std::optional<Failure> check_start(bool) const override {
        return waits_alone() ? std::optional(Failure::kNotLeading) : std::nullopt;
    }
    std::optional<Failure> check_change(const LeaderChange& change, CallState call) const override {
        if (change.partition != state_.group() || call.awaited == nullptr || leads(*call.awaited)) return {};
        if (!call.sent) return Failure::kNotLeading;
        return change.scope == AbortScope::kForwarded ? std::optional(Failure::kLeaderLost) : std::nullopt;
    }
    std::optional<Ref<Endpoint>> pinned_endpoint() const override { return leader(); }
    std::optional<Instant> hold_until() const override { return hold_until_; }

    void write_fields(http::HeadWriter& out) const override {
        out.field(http::kMemberField, state_.password());
    }

    // The other sidecar responds with 421 if it does not lead, or if it has another secret.
    std::optional<Failure> on_head(http::ResponseHead& head, const Endpoint& from) override {
        if (head.status != 421 && leads(from)) state_.on_leader_responded();
        if (head.status != 421 || head.find(http::kMemberField) == nullptr) return {};
        if (head.value_of(http::kMemberField) != "refused") return Failure::kMisdirected;
        if (state_.refusal_log.allows(cluster_.loop().now())) {
            log_error(
                "{}: the leader at {} refused this sidecar's Outrider-Member: the leader has another secret "
                "or belongs to another service. Give each service its own group name, and all members of a "
                "group the same secret",
                state_.group(), from.address.id);
        }
        return Failure::kWrongMember;
    }

  private:
    bool leads(const Endpoint& endpoint) const { return endpoint.address.id == state_.leader(); }
    Ref<Endpoint> leader() const {
        for (const Ref<Endpoint>& endpoint : cluster_.all()) {
            const EndpointAddress& address = endpoint->address;
            if (leads(*endpoint) && (address.tls.mode != tls::Mode::kOff) == secured_ &&
                address.health->usable())
                return endpoint;
        }
        return {};
    }

    LeaderState& state_;
    WorkerCluster& cluster_;
    const Instant hold_until_;
    const bool secured_;
};

class ForwardLayer::ForwardedRequest final : public Relay {
  public:
    ForwardedRequest(ForwardLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink),
          layer_(layer),
          cluster_(*request->configuration->clusters[request->route->clusters.front()]),
          hooks_(new Hooks(*request, cluster_)) {}
    ~ForwardedRequest() override { stop_waiting(); }

    void start() override {
        request_->hooks = Ref<CallHooks>(hooks_.get());
        request_->body.keep_up_to(kForwardedBodyMax);
        call_or_wait();
    }

  private:
    void on_failed(const Failed& failed) override;
    void on_timeout(Instant) override {
        const uv::Loop::Event event(loop());
        call_or_wait();
    }
    void stop_waiting() override {
        loop().cancel(*this);
        if (std::exchange(waiting_, false)) cluster_.release_pending();
    }
    void call_or_wait();
    void fail(Failure failure, std::string_view detail = {});
    uv::Loop& loop() const { return layer_.worker_.loop(); }
    Duration hold_left() const { return *hooks_->hold_until() - loop().now(); }

    ForwardLayer& layer_;
    WorkerCluster& cluster_;
    const Ref<Hooks> hooks_;
    bool waiting_ = false;  // counts against max_pending
};

ResponseHandle ForwardLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new ForwardedRequest(*this, request, sink));
}

void ForwardLayer::ForwardedRequest::call_or_wait() {
    if (!hooks_->waits_alone()) {
        stop_waiting();
        return start_inner(*layer_.next_);
    }
    if (hold_left() <= Duration(0)) return fail(Failure::kNoLeader);
    if (!waiting_) {
        if (!cluster_.reserve_pending()) {
            cluster_.metrics().overflow_pending->add();
            return fail(Failure::kTooManyPending);
        }
        waiting_ = true;
        if (request_->attempts == 0) cluster_.metrics().held->add();
        sink_.on_progress(Progress::kWaiting);
    }
    loop().schedule(*this, std::min(hold_left(), kLeaderCheckInterval));
}

void ForwardLayer::ForwardedRequest::on_failed(const Failed& failed) {
    if (failed.failure == Failure::kWrongMember) return fail(Failure::kNoLeader, kRefusedByLeader);
    if (failed.failure != Failure::kNotLeading || request_->body.lost())
        return fail(failed.failure, failed.detail);
    if (debug_log_enabled())
        log_debug("request {}: the leader has changed or is unreachable; looking for the next one",
                  request_->context.request_id);
    release_inner();
    loop().schedule(*this, Duration(0));
}

// The client learns whether its request may have reached a leader, not what happened between the sidecars.
void ForwardLayer::ForwardedRequest::fail(Failure failure, std::string_view detail) {
    stop_waiting();
    const bool sent = request_->sent;
    const bool kept = failure == Failure::kRouteTimeout || failure == Failure::kHeadTooLarge ||
                      (is_tls_failure(failure) && !sent);
    const Failure for_client = kept ? failure : sent ? Failure::kLeaderLost : Failure::kNoLeader;
    sink_.on_failed({for_client, std::string(for_client == failure ? detail : ""), {}, sent});
}

}  // namespace outrider::proxy
