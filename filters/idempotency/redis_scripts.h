// The life cycle of a key in Redis. Each transition is one Lua script, which does what rules/rules.cc does,
// atomically and by Redis's clock. This file has the scripts, their commands and the reply parsers. Pure.
//
// In Redis
//   PREFIX<64 hex digits>  a hash: phase (in_flight | done | unknown), fingerprint (32 bytes), token,
//                          generation, claimed, lease_end, expires, again (in flight: a reexecution),
//                          why (unknown, or again), status, headers, body (done).
//                          Times are microseconds of Redis's clock. It expires at the end of the window
//                          Entries of this version also have operation (64 hex digits)
//                          A claim also writes its former key (KeyNames) as a hash with the field alias_of.
//                          This version ignores that hash. An earlier version that shares the Redis sees a
//                          key in flight, and does not execute the request again
//   PREFIXoperation:<hex>  a hash with one field, key: the digest of the key that holds the operation. It
//                          counts only while that key lives and names the operation, so an earlier version
//                          that shares the Redis may delete keys. The scripts follow these two references
//                          to names that are not in KEYS; all names have the store's prefix
//   PREFIXgeneration       a counter, never deleted: generations grow with each claim of any key
//   PREFIXdone:<digest>    a channel, notified when a key is settled or forgotten
// The layout is a stored format: a field's meaning never changes.
//
// Redis's clock decides for all sidecars when a lease or a window ends. It is a wall clock. After a forward
// step, leases expire early and a working owner may be replaced; after a backward step, keys are kept longer.
// The owning worker counts its lease on its monotonic clock from before it sent the claim. So the worker
// stops no later than Redis admits another owner.
//
// The scripts need Redis 5 (script effects replication) or a compatible server. A forbidden PUBLISH is
// skipped, since waiters also poll.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <variant>

#include <hiredis/hiredis.h>

#include "filters/idempotency/redis_error.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

enum class RedisScript : std::uint8_t { kArrive, kCompleted, kReleased, kAborted, kForget, kInspect };
inline constexpr std::size_t kRedisScripts = 6;

std::string_view script_text(RedisScript script);
const std::string& script_sha(RedisScript script);  // SHA-1 in hex, for EVALSHA

// Appends a command in Redis's protocol to a reusable buffer, which hiredis does not offer.
class RedisCommand {
  public:
    RedisCommand(std::string& out, std::size_t words);
    RedisCommand& word(std::string_view word);
    RedisCommand& number(std::uint64_t value);

  private:
    std::string& out_;
};

enum class ScriptBy : std::uint8_t { kSha, kText };  // kText: after NOSCRIPT

// Writes the commands of one store.
class RedisScripts {
  public:
    explicit RedisScripts(std::string prefix) : prefix_(std::move(prefix)) {}

    struct Arrive {
        KeyedRequest request;
        OwnerToken token;
        Duration lease{};
        Duration window{};
        bool reexecute = false;
    };
    struct Settle {
        const Digest& key;
        // Generation 0 matches any generation; it is used after a claim whose reply was lost.
        Owner owner;
        const Report& report;
        // The report was sent before without a reply, so an effect of that attempt counts as success.
        bool again = false;
    };

    // Each replaces what is in `out`.
    void arrive(std::string& out, const Arrive& arrive, ScriptBy by) const;
    void settle(std::string& out, const Settle& settle, ScriptBy by) const;
    void forget(std::string& out, const Digest& key, ScriptBy by) const;
    void inspect(std::string& out, const Digest& key, ScriptBy by) const;

    std::string channel(const Digest& key) const { return prefix_ + "done:" + key.hex(); }
    // Parses the key from one of this store's channel names.
    std::optional<Digest> key_of_channel(std::string_view channel) const;
    const std::string& prefix() const { return prefix_; }

    // Tests set this to override Redis's clock in the scripts; 0 means the real clock.
    std::uint64_t now_micros = 0;

  private:
    RedisCommand begin(std::string& out, RedisScript script, ScriptBy by, const Digest& key, bool counter,
                       std::size_t arguments) const;

    std::string prefix_;
};

// Replies
// ---------------------------------------------------------------------------------------------------------

struct RedisFailure {
    RedisError kind = RedisError::kOther;
    std::string error;
};

struct Claimed {
    Generation generation;
    bool reexecution = false;
};
struct InFlight {
    Duration lease_left{};
    Digest key;  // the request's own, or another
};
struct Unknown {
    UnknownReason why{};
    Duration window_left{};
    bool former_key = false;
};
struct DoneWithoutResponse {
    std::uint16_t status = 0;
};
using ArriveReply = std::variant<RedisFailure, Claimed, InFlight, Mismatch, Unknown, DoneWithoutResponse,
                                 Replay, OtherCredentials>;

ArriveReply read_arrive(const redisReply& reply);
std::variant<RedisFailure, Settled> read_settle(const redisReply& reply);
std::variant<RedisFailure, Forgotten> read_forget(const redisReply& reply);
std::variant<RedisFailure, KeyView> read_inspect(const redisReply& reply);

// Returns nullopt if the reply is not an error.
std::optional<RedisFailure> error_of(const redisReply& reply);
std::string_view text_of(const redisReply& reply);  // empty for non-text replies

}  // namespace outrider::idempotency
