// Reads from a request the value that a config::Selector names. Rate limits, ranges, partitions, hashing
// balancers and the scope of idempotency keys all read requests through this file.
//
// Invariants:
//   * A selector reads the request as it was received. Rewrites and header rules do not change the result.
//   * A selector of the path reads its normal form, unless the listener has normalize_path = false.
//   * A selector does not see a hop-by-hop field, since no application sees one.
//   * Without trust_forwarded, a selector of a field that only a proxy may set gives the value that the
//     listener verified, or nothing. So a client cannot choose its bucket or shard by forging a field.
//
// Results live in the head or the arena.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "filters/filter.h"

namespace outrider::filters {

// Returns the value as a key to divide requests by, or an empty view. The first field line or parameter
// counts. Two spellings of one key give the same bytes: escapes (%41) in a query parameter or a path segment
// are decoded, and '+' in a query is a space.
std::string_view select_key(const config::Selector& selector, const Context& context);

// Returns the value as the client spelt it, with the lines of a field joined (RFC 9110 section 5.3). An
// absent value differs from an empty one. Stored digests of idempotency keys depend on these bytes.
std::optional<std::string_view> select_verbatim(const config::Selector& selector, const Context& context);

// Returns select_verbatim(), or else a field that pass_forwarded passes. Users that the application tells
// apart by such a field must not get each other's responses.
std::optional<std::string_view> select_scope(const config::Selector& selector, const Context& context);

// Returns the client's address as outrider believes it. Behind a trusted proxy, that is the last entry of
// X-Forwarded-For outside the trusted networks. Otherwise it is the peer's address.
std::string_view client_address(const Context& context);

// Returns X-Forwarded-For as the client sent it, without the address that a forwarding member appended.
std::optional<std::string_view> forwarded_for(const Context& context);

// Returns the cookies of these names as the client sent them: "a=1;b=2;". A logout leaves an empty value,
// which identifies nobody and is left out.
std::string named_cookies(const Context& context, std::span<const std::string> names);

// True for a received field that the selector `credentials` reads.
bool is_compared_credential(const Context& context, const http::FieldRef& field);

// Sorts "name: value" lines by name, and joins them. The lines of one field keep their order.
std::string sorted_lines(std::vector<std::string> lines);

// True if the application could read a different value than select_key(): the key is repeated, or its name
// has another spelling. Such a request could write an account at a leader that does not own the account.
bool key_is_ambiguous(const config::Selector& selector, const Context& context);
inline constexpr std::string_view kKeyIsAmbiguous =
    "The key by which this route divides requests is repeated or misspelt. Send it once.";

}  // namespace outrider::filters
