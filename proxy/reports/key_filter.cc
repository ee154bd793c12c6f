#include "proxy/reports/key_filter.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/path_pattern.h"
#include "base/rfc3339.h"
#include "base/units.h"
#include "filters/idempotency/stores/store.h"
#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

namespace {

bool is_status_or_class(std::string_view text) {
    return text.size() == 3 && text[0] >= '2' && text[0] <= '9' &&
           (text.ends_with("xx") || parse_decimal(text));
}

}  // namespace

Result<void> KeyFilter::set(std::string_view name, const std::string& value, WallTime now) {
    if (name == "route") {
        route = value;
    } else if (name == "service") {
        service = value;
    } else if (name == "method") {
        method = value;
    } else if (name == "path") {
        if (!value.starts_with('/')) return Error{"must begin with /"};
        path = value.substr(0, idempotency::RequestName::kPathMax);
    } else if (name == "status") {
        if (!is_status_or_class(value)) return Error{"expected a status such as 500, or a class such as 5xx"};
        status = value;
    } else {
        require(name == "since", "a filter's name is one of its members");
        const Result<Duration> age = parse_duration(value);
        since = age ? WallTime{now.unix_micros - *age / std::chrono::microseconds(1)} : parse_rfc3339(value);
        if (!since) return Error{"expected a duration such as 2h, or a time such as 2030-01-31T09:00:00Z"};
    }
    return {};
}

bool KeyFilter::matches(const idempotency::KeyView& entry) const {
    const idempotency::RequestName request = idempotency::parse_request_name(entry.label.request);
    // The mark of a request in flight may have stored a status already.
    const std::string code = std::to_string(entry.phase == idempotency::KeyPhase::kDone ? entry.status : 0);
    return (route.empty() || entry.label.route == route) && (service.empty() || request.service == service) &&
           (method.empty() || iequals(request.method, method)) &&
           path_matches(path, "", request.path, kAnySpelling) &&
           (status.empty() || status == code || status == code.substr(0, 1) + "xx") &&
           (!since || entry.claimed.unix_micros >= since->unix_micros);
}

Result<KeyFilter> parse_key_filter(std::string_view query, WallTime now) {
    KeyFilter filter;
    for (const std::string name : {"route", "service", "method", "path", "status", "since"}) {
        const std::optional<std::string> value = percent_decoded(query_parameter(query, name));
        if (!value) return Error{"?" + name + " has an invalid %XX escape"};
        if (value->empty()) continue;
        if (const Result<void> valid = filter.set(name, *value, now); !valid)
            return valid.error().with_context("?" + name);
    }
    return filter;
}

}  // namespace outrider::proxy
