// What a store keeps in Redis, in format 3. The layout never changes under its number. Pure.
//
// Each name begins with the store's prefix and "v3:". TAG is the first three hex digits of the SHA-256 of the
// client's key. So all requests that can affect each other have their entries in one slot of a cluster.
//   {TAG}k:ID         a key's record, label and response. Redis deletes the entry at window_end
//   {TAG}o:OPERATION  the id of the key that holds the operation. It counts only while that key says so too
//   {TAG}p:PERSON     replaces that entry in content mode: the token of the claim that holds the person
//   {TAG}v:TOKEN      says that this claim is void: it was removed, and not lost. The entry is written only
//                     if a command of the owner may still arrive
//   {TAG}open         a set with the names of the keys in flight or unknown. It serves only operators. A
//                     store on one shard has one such set, without a tag
//   {TAG}converted    see redis/format.h
//   unknown           a recent count of the unknown keys, which the sidecars share
//
// A record has these fields; numbers are little-endian.
//   1 byte each    phase, why, reexecution, reported, rejected, window_from_response, has a response
//   2, 8, 8 bytes  status, token, generation
//   32 bytes each  fingerprint, operation
//   8 bytes each   claimed, lease_end, attempt_end, expires, in nanoseconds before window_end
//   4 bytes each   the sizes of what follows: route, client's key, request id, headers, body
//
// The remaining life of an entry (PTTL) is the clock, so sidecars agree whatever their own clocks say. Redis
// takes that life from its wall clock. After a forward step, attempts end early and a working owner may be
// replaced; after a backward step, keys are kept longer.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "filters/idempotency/redis/scripts.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

inline constexpr std::size_t kRedisTags = 4096;
std::size_t redis_tag(std::string_view client_key);

struct RedisKey {
    std::size_t tag = 0;
    Digest id;
};

struct RedisNames {
    std::string_view prefix;  // the store's setting
    // The server has hash slots, and the prefix has no hash tag.
    bool sharded = false;

    std::string key(const RedisKey& key) const;
    std::string operation(std::size_t tag, const Digest& operation) const;
    std::string person(const Digest& person) const;
    std::string void_claim(std::size_t tag, OwnerToken token) const;
    std::string open_set(std::size_t tag) const;
    std::size_t open_sets() const { return sharded ? kRedisTags : 1; }
    std::string converted(std::size_t tag) const;
    std::string unknown_count() const;

    // Returns a pattern for the keys of one tag, or of all tags.
    std::string key_pattern(std::optional<std::size_t> tag) const;
    std::optional<RedisKey> parse_key(std::string_view name) const;
};

// Each change of a key changes its record, so a swap compares only so many bytes.
inline constexpr std::size_t kRedisRecordBytes = 141;
// The times of a decoded key count from the moment at which Redis read its entry.
inline constexpr Instant kRedisNow{};

std::string encode_redis_key(const KeyState& key);
// Takes the replies to GET and PTTL. Returns nullopt for an entry that this version has not written.
std::optional<KeyState> decode_redis_key(const redisReply& value, const redisReply& life);

// These two read a key without the bytes of its response.
struct PeekedKey {
    KeyState state;
    KeyView view;
};
RedisRequest peek_request(const RedisNames& names, const RedisKey& key);
std::optional<PeekedKey> read_peek(const redisReply& reply, const Digest& id, WallTime now);

}  // namespace outrider::idempotency
