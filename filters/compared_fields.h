// Says which of a request's headers carry its idempotency key, and which ones a retry must repeat. The
// functions read the request as it was received. Stored digests of keys depend on their results.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "filters/field_kinds.h"
#include "filters/filter.h"

namespace outrider::filters {

// Returns the cookies with these names in the form "a=1;b=2;", or "" if the request has none of them. A
// cookie with an empty value is omitted: a logout leaves such a value, which identifies nobody.
std::string named_cookies(const Context& context, std::span<const std::string> names);

// Returns true if `field` is of this kind and is compared, which means that a request and its retry must have
// the same value for it. The header that carries the idempotency key is not compared. Neither are headers
// that can change on a retry, because the retry would then be executed again.
//
// Untrusted headers are generally compared, for two reasons. The digests of stored keys already contain them.
// Also, forging a credential only separates the forger's request from other requests.
bool is_compared(const Context& context, const http::FieldRef& field, FieldKind kind);

// Returns whether the selector `credentials` includes this received header.
bool is_compared_credential(const Context& context, const http::FieldRef& field);

// Returns every header that identifies the caller as "name: value" lines, or nothing if there is none. The
// lines are sorted by name, so that a retry may reorder its headers. The route must have [route.idempotency].
std::optional<std::string_view> compared_credentials(const Context& context, bool with_accounts);

// Lists the request's headers that must be identical in a retry with the same idempotency key, for display to
// an operator. The text has only names, and a bounded length. The route must have [route.idempotency].
std::string compared_field_names(const Context& context);

// Sorts "name: value" lines by name, and joins them with newlines. The lines of one header keep their order.
std::string sorted_lines(std::vector<std::string> lines);

// Returns whether the route reads this request's idempotency key, or a part of it, from the header `name`.
bool is_key_field(const config::RouteSettings& route, const http::RequestHead& request,
                  std::string_view name);

inline bool is_key_field(const Context& context, std::string_view name) {
    return is_key_field(*context.route, *context.request, name);
}

}  // namespace outrider::filters
