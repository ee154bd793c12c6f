// The life cycle of a key in Redis. Each transition is one Lua script (redis/lua.cc), which does what
// rules/rules.cc does, atomically and by Redis's clock. This file has their commands and reply parsers. Pure.
//
// In Redis, format 2. PREFIX is the store's prefix, followed by "v2:".
//   PREFIX<64 hex digits>  a hash, which Redis deletes at window_end. It is also the channel that is notified
//                          when the key is settled or resolved. Numbers are little-endian. The fields are
//                            state    the phase and a zero byte; why, reexecution and window_from_response in
//                                     a byte each; the status in two; and six doubles: generation, claimed,
//                                     lease_end, attempt_end, expires, window_end. Times are microseconds of
//                                     Redis's clock
//                            claim    operation (64 hex digits), fingerprint (32 bytes), token (16 hex
//                                     digits); key, route and request_id, each after its size in 4 bytes
//                            headers, body  the response, if it is stored
//   PREFIXoperation:<hex>  the name of the key that holds the operation. It counts only while that key lives
//                          and names the operation
//   PREFIXvoid:<token>     says that this claim was removed, and not lost. It is written only if a command of
//                          the owner may still arrive: by a resolution as not executed, and by a release
//                          after a command in doubt. It expires within a window
//   PREFIXabsent0          never exists. Each script declares it, and so cannot start while the slot of a
//                          cluster migrates (redis/cluster.h)
//   PREFIXgeneration       a counter, never deleted: generations grow with each claim of any key. It also
//                          shows a later format that this format has been used
// The layout never changes under its number.
//
// The index serves operators. No rule depends on it, and a listing checks each member against its hash.
//   PREFIXleases           a sorted set: the names of the keys in flight, by the end of their lease
//   PREFIXunknown          a sorted set: the names of the unknown keys, by `expires`
//   PREFIXlabel:<key>      the name of the first key that has this client's key
//   PREFIXlabels:<key>     a sorted set: the names of any further such keys, by window_end
// The scripts use names that are not in KEYS; all names have the store's prefix.
//
// Version 0.2 has the same names without "v2:", and each of its claims increments its own counter. While that
// counter exists, kArrive claims no key. So one GET also notices a sidecar of 0.2 that still runs.
// kFindFormer scans the database in steps, and writes nothing while a key of 0.2 lives. It deletes the
// counter after a whole SCAN during which it found no such key, and the counter did not change.
//
// Redis's clock decides for all sidecars when a lease, an attempt or a window ends. It is a wall clock. After
// a forward step, attempts end early and a working owner may be replaced; after a backward step, keys are
// kept longer. The owning worker counts its attempt on its monotonic clock from before it sent the claim. So
// the worker stops no later than Redis admits another owner.
//
// Unlike a local store, Redis can lose a claim whose owner lives. If the key is still free, the owner's next
// renewal, completion or abort restores the claim. A renewal or an abort restores no void claim.
//
// The scripts need Redis 5 (script effects replication) or a compatible server. A forbidden PUBLISH is
// skipped, since waiters also poll.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <variant>

#include <hiredis/hiredis.h>

#include "filters/idempotency/redis/error.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

enum class RedisScript : std::uint8_t {
    kArrive,
    kRenew,
    kCompleted,
    kReleased,
    kAborted,
    kResolve,
    kInspect,
    kList,
    kCountUnknown,
    kFindFormer
};
inline constexpr std::size_t kRedisScripts = 10;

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
    explicit RedisScripts(const std::string& prefix) : prefix_(prefix + "v2:") {}

    // Each replaces what is in `out`.
    void arrive(std::string& out, const Claim& claim, ScriptBy by) const;
    void renew(std::string& out, const Claim& claim, Generation generation, Duration age, ScriptBy by) const;
    void settle(std::string& out, const Settlement& settlement, ScriptBy by) const;
    void resolve(std::string& out, const Digest& key, Resolution resolution, ScriptBy by) const;
    void inspect(std::string& out, const Digest& key, ScriptBy by) const;
    // These two also bring the index up to date, in bounded steps.
    void list(std::string& out, const KeyQuery& query, ScriptBy by) const;
    void count_unknown(std::string& out, ScriptBy by) const;
    void find_former(std::string& out, std::string_view position, ScriptBy by) const;

    std::string channel(const Digest& key) const { return prefix_ + key.hex(); }
    // Parses the key from one of this store's channel names.
    std::optional<Digest> key_of_channel(std::string_view channel) const;
    const std::string& prefix() const { return prefix_; }

    // Tests set this to override Redis's clock in the scripts; 0 means the real clock.
    std::uint64_t now_micros = 0;

  private:
    RedisCommand begin(std::string& out, RedisScript script, ScriptBy by, const Digest& key,
                       std::size_t arguments) const;
    RedisCommand begin(std::string& out, RedisScript script, ScriptBy by, const Claim& claim,
                       std::initializer_list<std::uint64_t> owner, std::size_t arguments) const;

    std::string prefix_;
};

// ---- Replies ----------------------------------------------------------------------------------------------

struct RedisFailure {
    RedisError kind = RedisError::kOther;
    std::string error;
};

template <typename T>
using RedisResult = std::variant<RedisFailure, T>;

// One step of the search for live keys of version 0.2.
struct FormerKeys {
    std::string position;    // empty: none lives
    std::int64_t until = 0;  // Unix seconds; 0: none found yet
    std::string counter;     // its name in Redis
};

// These three never return CommandFailed or Busy.
RedisResult<ClaimReply> read_arrive(const redisReply& reply);
RedisResult<RenewReply> read_renew(const redisReply& reply);
RedisResult<SettleReply> read_settle(const redisReply& reply);

RedisResult<Resolved> read_resolve(const redisReply& reply);
RedisResult<KeyView> read_inspect(const redisReply& reply);
RedisResult<KeyPage> read_list(const redisReply& reply);
RedisResult<std::uint64_t> read_count_unknown(const redisReply& reply);
RedisResult<FormerKeys> read_find_former(const redisReply& reply);

// True if the script has made a claim or recorded a response. If a fail-over loses either, a request may be
// executed again. The loss of any other write leaves a key in flight or unknown.
bool reports_claim_or_response(const redisReply& reply);

// Returns nullopt if the reply is not an error.
std::optional<RedisFailure> error_of(const redisReply& reply);
std::string_view text_of(const redisReply& reply);  // empty for non-text replies

}  // namespace outrider::idempotency
