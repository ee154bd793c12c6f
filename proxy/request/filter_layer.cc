#include "proxy/request/filter_layer.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "proxy/request/relay.h"
#include "proxy/worker.h"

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
    const bool writes = head.method_text() == "POST" || head.method_text() == "PATCH";
    if (context.key == nullptr && !writes) return false;
    const auto& keys = context.route->idempotency;
    const std::string_view name = keys ? std::string_view(keys->header) : "Idempotency-Key";
    return std::any_of(head.all().begin(), head.all().end(), [&](const http::FieldRef& f) {
        return !f.dropped && iequals(head.name(f), name) && !head.value(f).empty();
    });
}

}  // namespace

class FilterLayer::StoppedRequest final : public Relay {
  public:
    StoppedRequest(FilterLayer& layer, const Ref<Request>& request, ResponseSink& sink, Stop stop)
        : Relay(request, sink), layer_(layer), stop_(std::move(stop)) {}

    void start() override {
        // The sink may release this source while it still reads the result.
        const Stop stop = std::move(stop_);
        if (const auto* failed = std::get_if<Failed>(&stop)) return sink_.on_failed(*failed);
        if (const auto* local = std::get_if<filters::LocalResponse>(&stop))
            return sink_.on_local_response(*local);
        request_->policy_metrics().fault_delays->add();
        layer_.worker_.loop().schedule(*this, std::get<filters::Pause>(stop).time);
    }

  private:
    void stop_waiting() override { layer_.worker_.loop().cancel(*this); }
    void on_timeout(Instant) override {
        const uv::Loop::Event event(layer_.worker_.loop());
        start_inner(layer_);
    }

    FilterLayer& layer_;
    Stop stop_;
};

ResponseHandle FilterLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (std::optional<Stop> stop = run_filters(*request))
        return ResponseHandle(new StoppedRequest(*this, request, sink, std::move(*stop)));
    if (request->context.route->upstream_deduplicates && passes_key_on(request->context))
        request->repeatable = true;
    sink.on_filters_passed();
    return next_->handle(request, sink);
}

std::optional<FilterLayer::Stop> FilterLayer::run_filters(Request& request) {
    filters::Context& context = request.context;
    context.now = worker_.loop().now();
    const filters::FilterStatus status = worker_.chain().on_request(context);
    if (const auto* local = std::get_if<filters::LocalResponse>(&status)) return *local;
    if (const auto* pause = std::get_if<filters::Pause>(&status)) return *pause;
    if (const auto* refusal = std::get_if<filters::Refuse>(&status)) {
        if (refusal->why == filters::Refusal::kRateLimited) request.policy_metrics().rate_limited->add();
        if (refusal->why == filters::Refusal::kFault) request.policy_metrics().fault_aborts->add();
        return Failed{.failure = failure_for(refusal->why),
                      .detail = std::string(refusal->detail),
                      .retry_after = refusal->retry_after,
                      .status = refusal->status};
    }
    // The timeout runs from the request head, so a filter's pause counts too.
    if (request.time_left(context.now).value_or(Duration::max()) <= Duration(0))
        return Failed{Failure::kRouteTimeout};
    return {};
}

}  // namespace outrider::proxy
