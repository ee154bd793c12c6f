#include "filters/idempotency/rules/holders.h"

#include <fmt/format.h>
#include <xxhash.h>

namespace outrider::idempotency {
namespace {

std::uint64_t uuid_hash(std::string_view uuid, std::string_view target, std::string_view scope,
                        std::uint64_t seed) {
    for (const std::string_view part : {uuid, target, scope})
        seed = XXH3_64bits_withSeed(part.data(), part.size(), seed);
    return seed;
}

}  // namespace

std::string uuid_scope(std::string_view exclusive_template) {
    return fmt::format("{:08x}", XXH3_64bits(exclusive_template.data(), exclusive_template.size()) >> 32);
}

std::uint64_t holder_hash(const Digest& operation, const PackedLabel& label, std::uint16_t status,
                          std::uint64_t seed) {
    if (!is_exclusive(label.key(), status)) return operation_hash(operation, seed);
    const std::string_view request = label.request();
    return uuid_hash(label.key(), plain_target_of(request), parse_request_name(request).scope, seed);
}

std::uint64_t operation_hash(const Digest& operation, std::uint64_t seed) {
    return XXH3_64bits_withSeed(operation.bytes.data(), Digest::kSize, seed);
}

std::vector<std::uint64_t> blocker_hashes(const KeyedRequest& request, std::uint64_t seed) {
    const std::uint64_t of_operation = operation_hash(request.operation, seed);
    if (!is_random_uuid(request.label.key)) return {of_operation};

    // A stored label may have no scope.
    const std::string target = plain_target_of(request.label.request);
    const std::string_view scope = parse_request_name(request.label.request).scope;
    return {of_operation, uuid_hash(request.label.key, target, scope, seed),
            uuid_hash(request.label.key, target, "", seed)};
}

bool blocks(const KeyState& holder, const KeyedRequest& request, Instant now) {
    if (!holder.holds_operation() || holder.expired(now)) return false;
    return holder.operation == request.operation || holds_uuid_of(holder, request, now);
}

}  // namespace outrider::idempotency
