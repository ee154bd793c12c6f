// Computes the time limit of an exchange: the smaller of the route's timeout and the Outrider-Deadline-Ms
// header. Only trusted listeners honor that header. Each upstream attempt tells the upstream how much time is
// left when the attempt starts.
#include "filters/limits/deadline.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "base/http/grpc.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

bool is_deadline_field(const Context& context, const http::FieldRef& field) {
    return field.id == http::FieldId::kOutrider &&
           iequals(context.request->name(field), http::kDeadlineField);
}

// Removes grpc-timeout from a call and returns its value. The header is honored even from an untrusted
// client, because gRPC promises every client that its deadline reaches the server.
std::optional<Duration> take_grpc_timeout(const Context& context) {
    std::optional<Duration> shortest;
    while (http::FieldRef* const field = context.request->find("grpc-timeout")) {
        field->dropped = true;
        const auto parsed = grpc::parse_timeout(context.request->value(*field));
        if (parsed) shortest = std::min(*parsed, shortest.value_or(kDeadlineMax));
    }
    return shortest;
}

// Returns whether the route's timeout limits the whole exchange. A configured timeout always does. The
// default timeout does so only for a request with an idempotency key, because duplicates have to wait until
// that request ends. For other requests, the default timeout limits only the wait until the request is sent
// upstream.
bool timeout_is_total(const Context& context) {
    return context.route->timeout.has_value() || context.key != nullptr;
}

// Returns how long the exchange may take, or nullopt if there is no limit.
std::optional<Duration> time_allowed(const Context& context) {
    std::optional<Duration> incoming;
    if (context.grpc) incoming = take_grpc_timeout(context);
    if (context.trusted()) {
        for (const http::FieldRef& field : context.request->all()) {
            if (!is_deadline_field(context, field)) continue;
            const auto parsed = parse_deadline_ms(context.request->value(field));
            if (parsed) incoming = std::min(*parsed, incoming.value_or(*parsed));
        }
    }
    return timeout_is_total(context) ? exchange_time(context.route->timeout_or_default(), incoming)
                                     : incoming;
}

class Deadline final : public Filter {
    FilterStatus on_request(Context& context) const override {
        context.time_left = time_allowed(context);
        if (context.trusted()) {
            for (http::FieldRef& field : context.request->all())
                field.dropped |= is_deadline_field(context, field);  // the upstream gets one deadline
        }
        if (context.time_left && *context.time_left == Duration(0)) return Refuse{Refusal::kDeadlinePassed};
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_deadline() {
    return std::make_unique<Deadline>();
}

}  // namespace outrider::filters
