// Removes the differences between requests that need not keep them from sharing a call: the values that only
// name a request, the spelling of a query, and compression. Pure.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace outrider::policy {

// Returns a path and query without the parameters of these names.
std::string without_parameters(std::string_view target, std::span<const std::string> names);

// True if both queries have the same decoded parameters, in any order.
bool same_query(std::string_view a, std::string_view b);

// True for the content codings gzip and deflate (RFC 9110 section 8.4.1).
bool can_inflate(std::string_view coding);

// Returns nullopt unless `bytes` is exactly one intact stream of that coding, with at most `size_max` bytes
// of content.
std::optional<std::string> inflated(std::string_view coding, std::string_view bytes, std::size_t size_max);

}  // namespace outrider::policy
