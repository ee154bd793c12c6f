#include "proxy/layers/filter_layer.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "base/member_timer.h"
#include "proxy/layers/relay.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

Failure failure_for(filters::Refusal why) {
    switch (why) {
        case filters::Refusal::kNoRangesKey:
            return Failure::kNoRangesKey;
        case filters::Refusal::kRateLimited:
            return Failure::kRateLimited;
        case filters::Refusal::kKeyMissing:
            return Failure::kKeyMissing;
        case filters::Refusal::kKeyMalformed:
            return Failure::kKeyMalformed;
        case filters::Refusal::kLoop:
            return Failure::kLoop;
        case filters::Refusal::kDeadlinePassed:
            return Failure::kDeadlinePassed;
        case filters::Refusal::kFault:
            break;
    }

    return Failure::kFaultInjected;
}

// True if the upstream gets an idempotency key with this request. The filters must have run.
bool passes_key_on(const filters::Context& context) {
    const http::RequestHead& head = *context.request;
    const auto passes = [&head](std::string_view name) {
        return std::any_of(head.all().begin(), head.all().end(), [&](const http::FieldRef& field) {
            return !field.dropped && iequals(head.name(field), name) && !head.value(field).empty();
        });
    };
    const auto& settings = context.idempotency_settings();
    if (context.key != nullptr) {
        const auto& key_parts = settings->key;
        return std::all_of(key_parts.begin(), key_parts.end(), [&](const config::Selector& part) {
            return part.kind != config::Selector::Kind::kHeader || passes(part.name);
        });
    }

    const std::string_view method = head.method_text();
    if (method != "POST" && method != "PATCH" && method != "PUT" && method != "DELETE") return false;
    if (!settings) return passes("Idempotency-Key");
    return settings->key_is_standard_header() && passes(settings->key.front().name);
}

bool rejects_if_store_fails(const Request& request) {
    const config::IdempotencySettings& keys = *request.route->settings->idempotency;
    return request.context.key != nullptr && !keys.content() &&
           keys.on_store_error == config::OnStoreError::kReject;
}

// True if the request's key may be in a store under an ID that this sidecar would not look for. A
// trial counts too, because one that starts on enforced keys needs --allow keys.
bool may_miss_key(const Request& request) {
    if (request.context.key == nullptr && request.context.trial_key == nullptr) return false;
    for (const auto* keys = request.route->idempotency.get(); keys != nullptr; keys = keys->previous.get()) {
        // The check sets the second flag before it clears the first.
        if (keys->store->awaits_check_of_routes && rejects_if_store_fails(request)) return true;
        if (keys->store->refuses_routes) return true;
    }
    return false;
}

}  // namespace

// Delivers a filter's rejection or response, or waits for a filter's delay to end.
class FilterLayer::StoppedRequest final : public Relay {
  public:
    StoppedRequest(FilterLayer& layer, const Ref<Request>& request, ResponseSink& sink, Stop stop)
        : Relay(request, sink), layer_(layer), stop_(std::move(stop)) {}

    void start() override {
        if (const auto* failed = std::get_if<Failed>(&stop_)) {
            sink().on_failed(*failed);
            return;
        }

        if (const auto* local = std::get_if<filters::LocalResponse>(&stop_)) {
            sink().on_local_response(*local);
            return;
        }

        request_->policy_metrics().fault_delays->add();
        request_->waits_for = WaitsFor::kInjectedDelay;
        loop().schedule(delay_timer_, std::get<filters::Delay>(stop_).time);
    }

  private:
    void on_delay_end() { start_inner(layer_); }
    void stop_waiting() override { loop().cancel(delay_timer_); }

    FilterLayer& layer_;
    const Stop stop_;
    MemberTimer<&StoppedRequest::on_delay_end> delay_timer_{*this};
};

ResponseHandle FilterLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (std::optional<Stop> stop = run_filters(*request)) {
        if (std::holds_alternative<filters::NeedBody>(*stop)) return await_body_(*this, request, sink);
        return ResponseHandle(new StoppedRequest(*this, request, sink, std::move(*stop)));
    }

    // If the upstream deduplicates requests by their idempotency key, a request with a key is safe to retry.
    // A batched request is not, because the batched call carries no key.
    const filters::Context& context = request->context;
    if (context.route->upstream_deduplicates && context.batch_group.empty() && passes_key_on(context)) {
        request->repeatable = true;
        request->deduplicated = true;
    }

    sink.on_filters_passed();
    return next_->handle(request, sink);
}

std::optional<FilterLayer::Stop> FilterLayer::run_filters(Request& request) {
    filters::Context& context = request.context;
    context.now = worker_.loop().now();
    const filters::FilterStatus status = worker_.chain().on_request(context);
    context.body = nullptr;
    if (const auto* need = std::get_if<filters::NeedBody>(&status)) return *need;
    if (const auto* local = std::get_if<filters::LocalResponse>(&status)) return *local;
    if (const auto* delay = std::get_if<filters::Delay>(&status)) return *delay;
    if (const auto* refusal = std::get_if<filters::Refuse>(&status)) {
        if (refusal->why == filters::Refusal::kRateLimited) request.policy_metrics().rate_limited->add();
        if (refusal->why == filters::Refusal::kFault) request.policy_metrics().fault_aborts->add();
        return Failed{.failure = failure_for(refusal->why),
                      .detail = std::string(refusal->detail),
                      .retry_after = refusal->retry_after,
                      .status = refusal->status};
    }

    if (may_miss_key(request)) {
        context.key_outcome = filters::KeyOutcome::kStoreError;
        return Failed{.failure = Failure::kKeyStoreFailed, .retry_after = std::chrono::seconds(1)};
    }

    // The timeout runs from the arrival of the request headers, so a filter's delay counts too.
    if (request.time_left(context.now).value_or(Duration::max()) <= Duration(0))
        return Failed{Failure::kRouteTimeout};
    return {};
}

}  // namespace outrider::proxy
