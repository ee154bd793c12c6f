// Defines the order of the filters, outermost first. The configuration cannot change this order.
#include <bit>

#include "base/bytes.h"
#include "base/check.h"
#include "filters/filter.h"

namespace outrider::filters {

Chain::Chain() {
    // The request ID comes first, so that every rejection and every log line has one.
    filters_.push_back(make_request_id());
    // The ranges filter chooses the request's cluster. It comes before the filters that deduplicate or batch
    // requests, because requests for different clusters must not be combined.
    filters_.push_back(make_ranges());
    // The rate limit comes early, so that a rejected request does not incur an injected delay or the hashing
    // of its idempotency key.
    filters_.push_back(make_rate_limit());
    filters_.push_back(make_fault());
    // Idempotency precedes batching, which treats a request with a key differently.
    filters_.push_back(make_idempotency());
    filters_.push_back(make_batch());
    // Idempotency and batching compare what the client sent, so the filters that edit headers must run after
    // those two.
    filters_.push_back(make_forwarding());
    // Redirects come after the forwarding filter, which detects routing loops. They come before the rewrite,
    // because a redirect uses the client's original path.
    filters_.push_back(make_route_action());
    // Forwarding sets the target and the host, so the rewrite must follow it.
    filters_.push_back(make_rewrite());
    // The header rules follow forwarding, so that they can replace or remove the headers that Outrider adds.
    filters_.push_back(make_header_rules());
    // The deadline filter comes after idempotency, because it must know whether the request has an
    // idempotency key. The default timeout limits the whole exchange only for requests with a key.
    filters_.push_back(make_deadline());

    require(filters_.size() < 32, "a FilterSet must have a bit for every filter");
    all_ = (FilterSet{1} << filters_.size()) - 1;
}

void Chain::identify(Context& context) const {
    (void)filters_.front()->on_request(context);
    context.position = 1;
}

FilterSet Chain::filters_for(const config::RouteSettings& route) const {
    FilterSet set = 0;
    for (std::size_t i = 0; i < filters_.size(); ++i)
        set |= filters_[i]->applies_to(route) ? FilterSet{1} << i : 0;
    return set;
}

FilterStatus Chain::on_request(Context& context) const {
    for (;;) {
        const FilterSet remaining = context.filters & all_ & (kAllFilters << context.position);
        if (remaining == 0) return Continue{};
        const auto next = static_cast<std::size_t>(std::countr_zero(remaining));
        context.position = next + 1;  // a filter may rewind this
        FilterStatus status = filters_[next]->on_request(context);
        if (std::holds_alternative<Continue>(status)) continue;
        if (std::holds_alternative<NeedBody>(status)) context.position = next;
        return status;
    }
}

void Chain::on_response(Context& context) const {
    for (FilterSet remaining = context.filters & all_; remaining != 0;) {
        const auto innermost = static_cast<unsigned>(std::bit_width(remaining)) - 1;
        remaining &= ~(FilterSet{1} << innermost);
        filters_[innermost]->on_response(context);
    }
}

void Additions::remove(std::string_view name) {
    std::erase_if(fields_, [&](const http::Field& field) {
        if (!iequals(field.name, name)) return false;
        bytes_ -= field.name.size() + field.value.size() + kLineOverhead;
        return true;
    });
}

}  // namespace outrider::filters
