// Extracts the value that a config::Selector names, such as a header or a path segment, from a request. Rate
// limits, ranges, partitions, hashing balancers and the scope of idempotency keys all read requests through
// this file.
//
// Invariants:
//   * A selector reads the request as it was received. Rewrites and header rules do not change the result.
//   * A selector of the path reads its normal form, unless the listener has normalize_path = false.
//   * A selector does not see a hop-by-hop header, because such headers never reach the service.
//   * Without trust_forwarded, a selector of a header that only a proxy may set gives the value that the
//     listener verified, or nothing. So a client cannot choose its bucket or shard by forging a header.
//
// Each returned view is valid as long as the request is, or until an enclosing Arena::Scratch ends.
#pragma once

#include <optional>
#include <string_view>

#include "filters/filter.h"

namespace outrider::filters {

// Returns the selected value as a key for a bucket, a shard or a hash, or an empty view if the request does
// not have it. Only the first header line or parameter counts. Two spellings of one key give the same bytes:
// escapes (%41) in a query parameter or a path segment are decoded, and '+' in a query is a space.
std::string_view select_key(const config::Selector& selector, const Context& context);

// Returns the value of an entry of idempotency.scope as the client spelled it, with the lines of a header
// joined (RFC 9110 section 5.3). Returns nothing for an absent value, and always for kJson. The result must
// never change, because stored digests of keys depend on it.
//
// Unlike select_key(), this sees an untrusted header that pass_forwarded lets through. The service may tell
// users apart by such a header, and those users must not get each other's responses. For the same reason,
// "credentials" includes accounts. X-Forwarded-Client-Cert is always passed through
// without_workload_hashes().
std::optional<std::string_view> select_scope(const config::Selector& selector, const Context& context);

// Returns the client's address as Outrider determines it. Behind a trusted proxy, that is the last entry of
// X-Forwarded-For outside the trusted networks. Otherwise it is the peer's address.
std::string_view client_address(const Context& context);

// Returns X-Forwarded-For as the client sent it, trusted or not, or nothing if the client sent none. The
// address that a forwarding member of a leadership group has appended is removed.
std::optional<std::string_view> forwarded_for(const Context& context);

// Returns whether the service could read another value than select_key() does, because the header or
// parameter is repeated, or its name has another spelling. Such a request could, for example, change an
// account on a shard that does not own the account.
bool key_is_ambiguous(const config::Selector& selector, const Context& context);

// Explains to the client why such a request is refused.
inline constexpr std::string_view kKeyIsAmbiguous =
    "The shard key or partition key of this route is repeated or misspelled. Send it exactly once.";

}  // namespace outrider::filters
