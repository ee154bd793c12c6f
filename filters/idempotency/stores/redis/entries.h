// Names, encodes and decodes what a store keeps in Redis. To avoid confusion, "entry" means a Redis key, and
// "key" means an idempotency key. This is format 3; any change that an earlier release would misread needs a
// new format number. The code does no I/O.
//
// Each name begins with the store's prefix and "v3:". TAG is the first three hex digits of the SHA-256 of the
// client's key. So all requests that can affect each other have their entries in one slot of a cluster.
// rules/rules.h explains the terms operation, end user and claim.
//   {TAG}k:ID         a key's record, label and response. Redis deletes the entry at ttl_end
//   {TAG}o:OPERATION  the id of the key that holds the operation. It counts only while that key says so too
//   {TAG}p:END_USER   replaces that entry for content-based deduplication: the token of the claim that
//                     holds the user
//   {TAG}u:HASH       the id of the key that holds a UUID. Like the entry of an operation, it counts only
//                     while that key says so too. HASH covers the request's target and exclusive_template
//   {TAG}w:HASH       the ids of up to kRedisOldKeysMax keys that may hold a UUID, but do not have that
//                     entry. They are from an earlier release (redis/old_keys.h), or were restored after
//                     another key had taken the entry. HASH covers the target and the UUID
//   {TAG}v:TOKEN      says that this claim is void: it was removed, and not lost. The entry is written only
//                     if a command of the owner may still arrive
//   {TAG}open         a set with the names of the keys that are in flight, are unknown or need review. It
//                     serves only operators. A store on one shard has one such set, without a tag
//   {TAG}converted    see redis/format.h
//   unknown           a recent count of the keys with an unknown outcome, which the sidecars share
//   indexing          see redis/old_keys.h
//
// A record has these fields; numbers are little-endian.
//   1 byte each    phase, why, reexecution, reported, rejected, ttl_from_response, has a response
//   2, 8, 8 bytes  status, token, generation
//   32 bytes each  fingerprint, operation
//   8 bytes each   claimed, lease_end, attempt_end, expires, in nanoseconds before ttl_end
//   4 bytes each   the sizes of what follows: route, client's key, request id, headers, body
//
// An entry's remaining TTL (PTTL) serves as the clock, so sidecars agree on the time even if their own clocks
// differ. Redis derives that TTL from its wall clock. If that clock jumps forward, attempts end early and an
// owner that is still working may be replaced. If it jumps backward, keys are kept longer.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "filters/idempotency/stores/redis/scripts.h"
#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

inline constexpr std::size_t kRedisTags = 4096;

// Returns the TAG of a key as its client sent it. The result is below kRedisTags.
std::size_t redis_tag(std::string_view client_key);

// Holds all that is needed to name a key's entry.
struct RedisKey {
    std::size_t tag = 0;
    Digest id;
};

// Builds the names that the top of this file lists.
struct RedisNames {
    std::string_view prefix;  // the store's setting

    // This is true if the entries spread over a cluster: the server has hash slots, and the prefix has no
    // hash tag.
    bool sharded = false;

    std::string key(const RedisKey& key) const;
    std::string operation(std::size_t tag, const Digest& operation) const;
    std::string uuid(std::size_t tag, const KeyedRequest& request) const;
    std::string old_keys(std::size_t tag, const KeyLabel& label) const;
    std::string end_user(const Digest& end_user) const;
    std::string void_claim(std::size_t tag, OwnerToken token) const;
    std::string open_set(std::size_t tag) const;

    // Returns how many different sets open_set() names.
    std::size_t open_sets() const { return sharded ? kRedisTags : 1; }

    std::string converted(std::size_t tag) const;
    std::string unknown_count() const;
    std::string indexing() const;

    // Returns a pattern for SCAN that matches the keys of one tag, or of all tags for nullopt.
    std::string key_pattern(std::optional<std::size_t> tag) const;

    // Reverses key(). Returns nullopt for any other name.
    std::optional<RedisKey> parse_key(std::string_view name) const;
};

// This is the size of the record at the start of a key's entry. Each change of a key changes its record, so a
// script compares only these bytes.
inline constexpr std::size_t kRedisRecordBytes = 141;

// An entry of old_keys() lists at most this many keys, so that a script compares all of its bytes.
inline constexpr std::size_t kRedisOldKeysMax = kRedisRecordBytes / Digest::kSize;

// This instant stands for the moment at which Redis read an entry.
// All times of a decoded key are relative to it.
inline constexpr Instant kRedisNow{};

// Returns the value of a key's entry. The caller must make the entry expire at key.ttl_end.
std::string encode_redis_key(const KeyState& key);

// Decodes a key from the replies to GET (`value`) and PTTL (`life`). A missing entry gives an absent key.
// Returns nullopt if the entry is malformed or has no expiry.
std::optional<KeyState> decode_redis_key(const redisReply& value, const redisReply& life);

// Holds a key that was read for an operator, without its response.
struct PeekedKey {
    KeyState state;
    KeyView view;
};

// Returns the request that reads a key's record and label.
RedisRequest peek_request(const RedisNames& names, const RedisKey& key);

// Decodes the reply to peek_request(), like decode_redis_key(). The view's times count from `now`.
std::optional<PeekedKey> read_peek(const redisReply& reply, const Digest& id, WallTime now);

}  // namespace outrider::idempotency
