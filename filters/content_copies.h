// Decides which equal requests are copies in content mode (docs/recipes/double-clicks.md). Pure.
//
// A signed session cookie is equal for all guests who have made the same choices. A response that changes
// such a cookie begins one guest's own session. So its stored head gets a last field that names its
// recipient:
//
//     Outrider-Recipient: the SHA-256 of the key and the client's address, and " left" if it had left
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "filters/filter.h"

namespace outrider::filters {

// Identifies the request's person in the store of `keys`, which may belong to another route.
// Other paths may lack a further cookie or a tenant, so only the first named cookie or the credentials count.
// If two people thereby share a digest, a duplicate may pass. Their keys still differ.
std::optional<idempotency::Digest> person_digest(const Context& context,
                                                 const config::IdempotencySettings& keys);

// True if the response gives one of these cookies another value than the request has.
bool changes_cookie(const Context& context, std::span<const std::string> names,
                    const http::ResponseHead& head);

// Returns the line to append to the stored head. The request must have a key.
std::string recipient_line(const Context& context, bool client_left);

// Drops that line from a stored head. Returns true if this request may get the response.
bool take_recipient(const Context& context, http::ResponseHead& stored, bool waited);

}  // namespace outrider::filters
