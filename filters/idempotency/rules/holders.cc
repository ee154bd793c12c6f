#include "filters/idempotency/rules/holders.h"

#include <xxhash.h>

#include "base/bytes.h"

namespace outrider::idempotency {
namespace {

// Two labels of one operation may differ in the path's letter case and trailing slash, because a label has
// either the client's spelling or the route's.
std::uint64_t uuid_hash(std::string_view uuid, std::string_view request, std::uint64_t seed) {
    const RequestName name = parse_request_name(request);
    const std::string path = to_lower(name.path.substr(0, name.path.find_last_not_of('/') + 1));
    for (const std::string_view part : {uuid, name.method, std::string_view(path)})
        seed = XXH3_64bits_withSeed(part.data(), part.size(), seed);
    return seed;
}

}  // namespace

std::uint64_t holder_hash(const Digest& operation, const PackedLabel& label, std::uint16_t status,
                          std::uint64_t seed) {
    if (is_exclusive(label.key(), status)) return uuid_hash(label.key(), label.request(), seed);
    return operation_hash(operation, seed);
}

std::uint64_t operation_hash(const Digest& operation, std::uint64_t seed) {
    return XXH3_64bits_withSeed(operation.bytes.data(), Digest::kSize, seed);
}

std::vector<std::uint64_t> blocker_hashes(const KeyedRequest& request, std::uint64_t seed) {
    const std::uint64_t of_operation = operation_hash(request.operation, seed);
    if (!is_random_uuid(request.label.key)) return {of_operation};
    return {of_operation, uuid_hash(request.label.key, request.label.request, seed)};
}

bool blocks(const KeyState& holder, const KeyedRequest& request, Instant now) {
    if (!holder.holds_operation() || holder.expired(now)) return false;
    return holder.operation == request.operation || holds_uuid_of(holder, request, now);
}

}  // namespace outrider::idempotency
