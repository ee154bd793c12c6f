// Computes the time limit of an exchange: the smaller of the route's timeout and Outrider-Deadline-Ms. Only
// trusted listeners honor that field. Each upstream attempt carries the time that remains at its start.
#include "filters/limits/deadline.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/http/field_names.h"
#include "base/http/grpc.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

bool is_deadline_field(const Context& c, const http::FieldRef& field) {
    return field.id == http::FieldId::kOutrider && iequals(c.request->name(field), http::kDeadlineField);
}

// Removes grpc-timeout from a call and returns its value. Every client is trusted with this field, since gRPC
// promises that the server learns the deadline.
std::optional<Duration> take_grpc_timeout(const Context& c) {
    std::optional<Duration> shortest;
    while (http::FieldRef* const field = c.request->find("grpc-timeout")) {
        field->dropped = true;
        const auto parsed = grpc::parse_timeout(c.request->value(*field));
        if (parsed) shortest = std::min(*parsed, shortest.value_or(policy::kDeadlineMax));
    }
    return shortest;
}

// The default timeout is total only for a keyed request, because its duplicates wait for it. For other
// requests it limits only the wait to leave (Exchange::arm_timeout).
bool timeout_is_total(const Context& c) {
    return c.route->timeout_given || c.key != nullptr;
}

// Returns nullopt when there is no limit.
std::optional<Duration> time_allowed(const Context& c) {
    std::optional<Duration> incoming;
    if (c.grpc) incoming = take_grpc_timeout(c);
    if (c.trusted()) {
        for (const http::FieldRef& field : c.request->all()) {
            if (!is_deadline_field(c, field)) continue;
            const auto parsed = policy::parse_deadline_ms(c.request->value(field));
            if (parsed) incoming = std::min(*parsed, incoming.value_or(*parsed));
        }
    }
    return timeout_is_total(c) ? policy::exchange_time(c.route->timeout, incoming) : incoming;
}

class Deadline final : public Filter {
    FilterStatus on_request(Context& c) const override {
        c.time_left = time_allowed(c);
        if (c.trusted()) {
            for (http::FieldRef& field : c.request->all())
                field.dropped |= is_deadline_field(c, field);  // the upstream gets one deadline
        }
        if (c.time_left && *c.time_left == Duration(0)) return Refuse{Refusal::kDeadlinePassed};
        return Continue{};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_deadline() {
    return std::make_unique<Deadline>();
}

}  // namespace outrider::filters
