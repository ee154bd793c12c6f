// Says who sent a request, from where, and what the request's content is. Content mode and
// `observe_duplicates` both ask this file, so the page predicts what that mode will do.
//
// Invariant: each function reads the request as it was received, so it may run before or after the filters.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "filters/field_kinds.h"
#include "filters/filter.h"

namespace outrider::filters {

// Returns the values by which `cookies` and `scope` identify one person, or nothing if one of them is absent.
// The settings may be those of another route. The text contains secrets.
std::optional<std::string> person_of(const Context& context, const config::IdempotencySettings& keys);

// Lists every address that a field claims for the client, and then client_address(), all without ports. A
// client can forge a claim, so the list may only serve to keep requests apart.
std::string claimed_address(const Context& context);

// The views are valid only during the visit, except for the name.
struct ContentField {
    std::string_view name;
    std::string_view value;
    FieldKind kind = FieldKind::kContent;
};

// Visits the fields that two copies of a request must share: the credentials, the content that the
// application gets, and an address from a trusted proxy. The route's `ignore_headers` are left out. So are
// Host, Content-Type and Cookie, which count in a normal form.
void for_each_content_field(const Context& context, FunctionRef<void(const ContentField&)> visit);

// Hashes the caller, the scheme, the cookies that count, the content fields, the type and the body. The
// route must have [route.idempotency].
idempotency::Digest content_digest(const Context& context, std::string_view body);

}  // namespace outrider::filters
