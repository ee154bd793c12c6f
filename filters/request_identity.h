// Lists what keeps two requests apart, whatever a route's `scope` says. Requests that differ in any member
// share neither a stored response nor a batch.
//
// Batching compares text(). Idempotency puts each member into one of its stored digests, so a new member
// needs a place there that leaves the existing digests valid.
#pragma once

#include <string>
#include <string_view>

#include "filters/filter.h"

namespace outrider::filters {

// The views live as long as the request.
struct RequestIdentity {
    // The authority in lower case. A different X-Forwarded-Host that is passed on is appended ("a, b"),
    // since applications read either field.
    std::string_view host;
    std::string_view caller;  // empty: anonymous
    // The header values that chose the range and the partition. Other kinds of key are part of the target.
    std::string_view range_key;
    std::string_view partition_key;

    // Two identities have the same text exactly when all their members are equal.
    std::string text() const;
};

// The request's range and partition must have been chosen.
RequestIdentity identity_of(const Context& context);

}  // namespace outrider::filters
