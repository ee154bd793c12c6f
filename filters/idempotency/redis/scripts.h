// The commands and Lua scripts of a Redis store. Pure.
//
// The scripts know no rule of keys: they compare and write entries (redis/entries.h), and the sidecar decides
// (redis/transaction.h). Some hosted servers demand that a script touches only the keys that it declares, and
// does not call TIME. KEEPTTL needs Redis 6.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include <hiredis/hiredis.h>

#include "filters/idempotency/redis/error.h"

namespace outrider::idempotency {

// scripts.cc describes the keys, the arguments and the reply of each script.
enum class RedisScript : std::uint8_t { kClaim, kClaimContent, kRead, kSwap, kPeek, kConvert };
inline constexpr std::size_t kRedisScripts = 6;

std::string_view script_text(RedisScript script);

// Encodes a command in Redis's protocol.
std::string redis_command(std::initializer_list<std::string_view> words);

// A command for the master of one slot.
struct RedisRequest {
    std::string command;
    std::uint16_t slot = 0;
    std::optional<RedisScript> script{};  // set for EVALSHA
    // If the reply reports_write(), wait_replicas must confirm the write.
    bool needs_replicas = false;
    // An error reply is not logged, and keeps the connection open.
    bool may_be_refused = false;
};

// The second word names the command's only key.
RedisRequest key_request(std::initializer_list<std::string_view> words);
// All keys have the same hash tag.
RedisRequest script_request(RedisScript script, const std::vector<std::string_view>& keys,
                            const std::vector<std::string_view>& arguments);
// Turns EVALSHA into EVAL, for a server that has forgotten the script.
void send_script_as(RedisRequest& request, std::string_view text);

// ---- Replies ----------------------------------------------------------------------------------------------

struct RedisFailure {
    RedisError kind = RedisError::kOther;
    std::string error;
};

inline constexpr std::string_view kRedisNotUnderstood = "a reply that this version does not understand";

// Returns nullopt if the reply is not an error.
std::optional<RedisFailure> error_of(const redisReply& reply);
// These three return an empty value for a reply of another type.
std::string_view text_of(const redisReply& reply);
std::optional<std::int64_t> integer_of(const redisReply& reply);
std::span<const redisReply* const> elements_of(const redisReply& reply);

// True if a claim, kSwap or DEL has written its entries.
bool reports_write(const redisReply& reply);

// A reply to SCAN or SSCAN.
struct RedisScanPage {
    std::uint64_t cursor = 0;  // 0 after the last page
    std::vector<std::string> names{};
};
std::optional<RedisScanPage> read_scan_page(const redisReply& reply);
// Unlike parse_decimal(), this accepts all 64 bits.
std::optional<std::uint64_t> parse_redis_cursor(std::string_view text);
// Returns the pattern for MATCH that matches only `text`.
std::string literal_pattern(std::string_view text);

}  // namespace outrider::idempotency
