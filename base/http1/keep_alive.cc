#include "base/http1/keep_alive.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <string_view>

#include "base/bytes.h"

namespace outrider::http {

namespace {
// We stop reusing a connection this long before the server's idle timeout. The server starts its timer before
// the response reaches us, and our next request must reach the server before that timer expires.
constexpr Duration kTimeoutMargin = std::chrono::seconds(1);

// A longer timeout is cut to this one, so that the arithmetic cannot overflow.
constexpr std::uint64_t kTimeoutSecondsMax = 24 * 60 * 60;

Duration idle_max_for(std::uint64_t timeout_seconds) {
    const Duration timeout = std::chrono::seconds(std::min(timeout_seconds, kTimeoutSecondsMax));
    return std::max(timeout - kTimeoutMargin, timeout / 2);
}
}  // namespace

void KeepAliveLimits::on_response(const Head& head) {
    if (requests_left_ != 0) --requests_left_;
    for (const FieldRef& field : head.all()) {
        if (field.id != FieldId::kKeepAlive) continue;
        for_each_list_element(head.value(field), [this](std::string_view parameter) {
            const std::size_t equals = parameter.find('=');
            if (equals == std::string_view::npos) return;
            const std::string_view name = trim_ows(parameter.substr(0, equals));
            const std::optional<std::uint64_t> value = parse_decimal(trim_ows(parameter.substr(equals + 1)));
            if (!value) return;
            if (iequals(name, "timeout")) idle_max_ = idle_max_for(*value);
            // In `max`, Apache reports how many requests the connection has left, whereas Node repeats its
            // fixed limit in every response. Taking the minimum of `max` and our own countdown works for
            // both.
            if (iequals(name, "max")) requests_left_ = std::min(requests_left_, *value == 0 ? 0 : *value - 1);
        });
    }
}

}  // namespace outrider::http
