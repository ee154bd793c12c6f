// Selects the entries of a key store that an operator has asked for. The code does no I/O.
//
// A list of keys is often piped into a command that releases them. An invalid filter is therefore an error,
// and is never ignored.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/time.h"

namespace outrider::idempotency {
struct KeyView;
}

namespace outrider::proxy {

// An empty member matches every entry.
struct KeyFilter {
    std::string route{};
    std::string service{};
    std::string method{};
    std::string path{};    // may have ids, like match.path
    std::string status{};  // such as "500" or "5xx"
    std::optional<WallTime> since{};

    // Sets the member called `name`. For `since`, the value is a duration before `now`, or an RFC 3339 time.
    // The error says what a valid value looks like.
    Result<void> set(std::string_view name, const std::string& value, WallTime now);

    bool matches(const idempotency::KeyView& entry) const;
};

// Reads the query parameters that are named like the filter's members.
Result<KeyFilter> parse_key_filter(std::string_view query, WallTime now);

}  // namespace outrider::proxy
