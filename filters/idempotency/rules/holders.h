// Lets an index find the key that blocks a request although it has another id. Such a "holder" has the
// request's operation, or its UUID (rules.h).
//
// An index lists each holder under one hash, so the rule for UUIDs needs no memory of its own. That works
// because two requests with one operation also have the same UUID, scope, method and path. The hashes are
// stored in the archive of a log store, so their input must not change.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "filters/idempotency/rules/rules.h"

namespace outrider::idempotency {

// Returns the value for RequestName::scope. It stands for the namespace, the scope and the partition.
std::string uuid_scope(std::string_view exclusive_template);

// Returns the hash of a key with these members: that of its UUID, scope, method and path if holds_uuid() is
// true, and otherwise operation_hash(). `seed` must be unknown to clients.
std::uint64_t holder_hash(const Digest& operation, const PackedLabel& label, std::uint16_t status,
                          std::uint64_t seed);

std::uint64_t operation_hash(const Digest& operation, std::uint64_t seed);

// Returns the hashes under which an index may list a key that blocks `request`.
std::vector<std::uint64_t> blocker_hashes(const KeyedRequest& request, std::uint64_t seed);

// Returns true if `holder`, which is not the request's own key, keeps `request` from being claimed.
bool blocks(const KeyState& holder, const KeyedRequest& request, Instant now);

}  // namespace outrider::idempotency
