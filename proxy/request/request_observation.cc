// Tells the RepeatObserver of a request on a route with `observe_duplicates`. It only reads the request.
#include "filters/selector.h"
#include "proxy/request/request.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

void Request::begin_observation() {
    const http::Method method = head().method;
    observed = (method == http::Method::kPost || method == http::Method::kPatch) && !head().upgrade;
    if (observed) body_hash.start(route->seed);
}

// The selector allocates, and judges each name anew. So only a route that names its cookies pays for it.
std::uint64_t Request::content_digest(RepeatObserver& observer) const {
    std::uint64_t digest = chained_hash(body_hash.value() ^ context.pin_id, head().method_text());
    digest = chained_hash(chained_hash(digest, head().path_and_query()), context.caller);
    if (context.keys() && !context.keys()->cookies.empty()) {
        const auto credentials = filters::select_verbatim({config::Selector::Kind::kCredentials}, context);
        return chained_hash(digest, credentials.value_or(""));
    }
    // A sum lets a copy have its fields in another order.
    std::uint64_t sum = digest;
    for (const http::FieldRef& f : context.edits.received_fields()) {
        if (f.id != http::FieldId::kOutrider && observer.is_credential(worker_.index(), head().name(f)))
            sum += chained_hash(digest, head().value(f));
    }
    return sum;
}

void Request::end_observation() const {
    // The leader observes a forwarded request, because only its application gets that request.
    if (branch == Branch::kForward) return;
    RepeatObserver& observer = *configuration->shared->repeats;
    const std::string_view field = head().value_of("Idempotency-Key");
    const bool known_key = context.key != nullptr && !context.key->from_content;
    const int status = grpc_result ? grpc_result->status : client->head_status;
    ObservedRequest seen{.route = route->settings->name,
                         .method = head().method_text(),
                         .path = head().path(),
                         .grpc = context.grpc,
                         .has_key = known_key || !field.empty(),
                         .succeeded = status >= 200 && status < 400,
                         .began = began,
                         .ended = loop().now()};
    // A part of a batch has only the attempts of the batch's call.
    const bool forwarded = sent || (!context.batch_group.empty() && upstream_time);
    if (forwarded && context.key != nullptr) {
        seen.digest = chained_hash(route->seed, context.key->shared.raw());
    } else if (forwarded && seen.has_key) {
        seen.digest = chained_hash(route->seed, field);
    } else if (forwarded && body.complete()) {
        seen.digest = content_digest(observer);
    }
    const bool repeat = observer.record(worker_.index(), seen);
    const ObservedMetrics& metrics = route->observed[worker_.index()][seen.has_key ? 1 : 0];
    (repeat ? metrics.repeat : forwarded ? metrics.first : metrics.not_forwarded)->add();
}

}  // namespace outrider::proxy
