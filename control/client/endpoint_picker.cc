#include "control/client/endpoint_picker.h"

#include <optional>

#include "base/check.h"

namespace outrider::client {

EndpointPicker::EndpointPicker(std::size_t count, const BackoffOptions& backoff, std::uint64_t seed)
    : random_(seed), endpoints_(count, Endpoint{Backoff(backoff), {}}) {
    require(count >= 1 && count <= kEndpointsMax, "the number of endpoints must be 1 to kEndpointsMax");
    current_ = random_.below(count);
}

EndpointPicker::Pick EndpointPicker::pick(Instant now, const EndpointSet& tried) {
    std::optional<std::size_t> soonest;
    // Returns the first endpoint that is not in backoff. As a side effect, it sets `soonest` to the endpoint
    // whose backoff ends first.
    const auto find_ready = [&](bool include_tried) {
        for (std::size_t step = 0; step < endpoints_.size(); ++step) {
            const std::size_t i = (current_ + step) % endpoints_.size();
            if (!usable_[i] || (!include_tried && tried[i])) continue;
            if (!soonest || endpoints_[i].not_before < endpoints_[*soonest].not_before) soonest = i;
            if (!in_backoff(i, now)) return std::optional(i);
        }
        return std::optional<std::size_t>();
    };

    std::optional<std::size_t> ready = find_ready(/*include_tried=*/false);
    const bool all_tried = !ready && !soonest;
    if (all_tried) ready = find_ready(/*include_tried=*/true);
    const std::size_t chosen = ready ? *ready : *soonest;
    // Change the current endpoint only if it is in backoff. Do not change it just because one request has
    // already tried it and is moving on to another endpoint.
    if (ready && in_backoff(first_usable(), now)) current_ = chosen;
    return {chosen, endpoints_[chosen].not_before};
}

void EndpointPicker::succeeded(std::size_t index) {
    endpoints_[index].backoff.reset();
    endpoints_[index].not_before = {};
}

void EndpointPicker::failed(std::size_t index, Instant now) {
    Endpoint& endpoint = endpoints_[index];
    if (endpoint.not_before > now) return;
    endpoint.not_before = now + endpoint.backoff.next(random_);
    // Move on to the next endpoint. Otherwise the first call after the backoff would return to
    // the failed one.
    if (index == current_ || index == first_usable()) current_ = (index + 1) % endpoints_.size();
}

std::size_t EndpointPicker::first_usable() const {
    std::size_t index = current_;
    while (!usable_[index])
        index = (index + 1) % endpoints_.size();
    return index;
}

}  // namespace outrider::client
