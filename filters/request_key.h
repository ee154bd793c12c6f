// Reads the key that [route.ranges] and hash_key name from a request.
#pragma once

#include <string_view>

#include "filters/filter.h"

namespace outrider::filters {

// Returns the first such key of the request, or an empty view. The result lives in the head or the arena.
//
// Two spellings of one key give the same bytes: escapes (%41) in a query parameter or a path segment are
// decoded, and '+' in a query is a space.
std::string_view request_key(const config::HashKey& key, const Context& context);

// True if the application could read a different value than request_key(): the key is repeated, or its name
// has another spelling. Such a request could write an account at a leader that does not own the account.
bool key_is_ambiguous(const config::HashKey& key, const Context& context);
inline constexpr std::string_view kKeyIsAmbiguous =
    "The key by which this route divides requests is repeated or misspelt. Send it once.";

}  // namespace outrider::filters
