#include "proxy/layers/concurrency_layer.h"

#include <optional>

#include "proxy/layers/relay.h"
#include "proxy/request/classify.h"

namespace outrider::proxy {

// Holds the permit of one call, and measures the call's latency.
class ConcurrencyLayer::LimitedRequest final : public Relay {
  public:
    LimitedRequest(ConcurrencyLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : Relay(request, sink), layer_(layer), adaptive_(*request->context.policies->concurrency) {}

    void start() override { start_inner(*layer_.calls_); }

  private:
    using Outcome = filters::ConcurrencyLimit::Outcome;

    std::optional<Failed> check_admission() override {
        const bool admitted = adaptive_.limit.try_acquire(now());
        adaptive_.limit_gauge.set(adaptive_.limit.limit());
        if (!admitted) return Failed{.failure = Failure::kShed, .retry_after = adaptive_.limit.retry_after()};
        adaptive_.in_flight.add(1);
        permit_since_ = now();
        return {};
    }
    void on_progress(Progress progress) override {
        // A waiting request must not take a permit from a request that has an endpoint.
        if (progress == Progress::kWaiting) release_permit();
        sink().on_progress(progress);
    }
    void on_head(http::ResponseHead& head) override {
        if (permit_since_) latency_ = now() - *permit_since_;
        record_status(effective_status(*request_, head));
        if (head.status == 101) release_permit();
        sink().on_head(head);
    }
    void on_end(std::span<const http::Field> trailers) override {
        if (const auto code = request_->context.grpc ? grpc::code_of(trailers) : std::nullopt)
            record_status(grpc::status_for(*code));
        release_permit();
        sink().on_end(trailers);
    }
    void on_failed(const Failed& failed) override {
        if (failed.failure == Failure::kShed) request_->policy_metrics().shed->add();
        release_permit_after(failed.failure);
        sink().on_failed(failed);
    }
    void on_overdue(const Failed& failed) override {
        release_permit_after(failed.failure);
        sink().on_overdue(failed);
    }
    void cancel() override {
        Relay::cancel();
        release_permit();
    }

    // A 429 limits one client, and says nothing about the capacity that is left for the others.
    void record_status(int status) {
        if (status == 503) {
            outcome_ = Outcome::kDropped;
        } else if (http::is_server_error(status) || status == 429) {
            outcome_ = Outcome::kIgnored;
        } else {
            outcome_ = Outcome::kSample;
        }
    }

    // Only a timeout shows overload. A local 503 for a missing endpoint says nothing about load.
    void release_permit_after(Failure failure) {
        const bool by_client = failure == Failure::kRouteTimeout && request_->client_set_deadline();
        if (problem_for(failure).status == 504 && !by_client) outcome_ = Outcome::kDropped;
        release_permit();
    }
    void release_permit() {
        if (!permit_since_) return;
        permit_since_.reset();
        adaptive_.limit.release(now(), latency_, outcome_);
        adaptive_.in_flight.add(-1);
        adaptive_.limit_gauge.set(adaptive_.limit.limit());
        request_->worker_cluster()->release_soon();
    }
    Instant now() const { return loop().now(); }

    ConcurrencyLayer& layer_;
    filters::AdaptiveLimit& adaptive_;     // the request's configuration owns it
    std::optional<Instant> permit_since_;  // unset without a permit
    Duration latency_{};                   // from permit to response head
    Outcome outcome_ = Outcome::kIgnored;
};

ResponseHandle ConcurrencyLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new LimitedRequest(*this, request, sink));
}

}  // namespace outrider::proxy
