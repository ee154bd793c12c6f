// The life cycle of a key in Redis. Each transition is one Lua script (redis/lua.cc), which does what
// rules/rules.cc does, atomically and by Redis's clock. This file has their commands and reply parsers. Pure.
//
// In Redis
//   PREFIX<64 hex digits>  a hash: phase (in_flight | done | unknown), fingerprint (32 bytes), token,
//                          generation, operation (64 hex digits), claimed, renewed_until, lease_end, expires,
//                          window_end, again (in flight: a reexecution), why (unknown, or again), status,
//                          headers, body, resolved (done), and the label: route, key, request_id.
//                          Times are microseconds of Redis's clock. Redis deletes the hash at `expires`.
//                          Two more fields are read, but no longer written: a hash with alias_of is no key,
//                          and multipart_operation replaces operation
//   PREFIXoperation:<hex>  a hash with one field, key: the digest of the key that holds the operation. It
//                          counts only while that key lives and names the operation
//   PREFIXvoid:<token>     a hash that says that this claim was removed, and not lost. It is written only if
//                          a command of the owner may still arrive: by a resolution as not executed, and by
//                          a release after a command in doubt. It expires within a window
//   PREFIXabsent0          never exists. Each script declares it, and so cannot start while the slot of a
//                          cluster migrates (redis/cluster.h)
//   PREFIXgeneration       a counter, never deleted: generations grow with each claim of any key
//   PREFIXdone:<digest>    a channel, notified when a key is settled or resolved
// The layout is a stored format: a field's meaning never changes. The field lease_end is the rules'
// attempt_end, and their lease_end is renewed_until. A key that was resolved as executed has the status 200
// and resolved = 1. A hash without window_end has another format: a script that meets one fails with
// RedisError::kFormat, and leaves the hash as it is.
//
// The index serves operators. No rule depends on it, a claim succeeds even if Redis forbids its commands, and
// a listing checks each member against its hash.
//   PREFIXleases           a sorted set: the digests of the keys in flight, by the end of their lease
//   PREFIXunknown          a sorted set: the digests of the unknown keys, by `expires`
//   PREFIXlabel:<hex>      a sorted set for the SHA-1 of a client's key: its digests, by window_end
//   PREFIXindex            a hash. `claims` counts the claims that the index has seen. If the generation is
//                          ahead, the index has missed claims, and a SCAN adds their keys. `cursor` and
//                          `missed` are that SCAN's position and the difference at its start
// The scripts use names that are not in KEYS; all names have the store's prefix.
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
    kCountUnknown
};
inline constexpr std::size_t kRedisScripts = 9;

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

    // Each replaces what is in `out`.
    void arrive(std::string& out, const Claim& claim, ScriptBy by) const;
    void renew(std::string& out, const Claim& claim, Generation generation, Duration age, ScriptBy by) const;
    void settle(std::string& out, const Settlement& settlement, ScriptBy by) const;
    void resolve(std::string& out, const Digest& key, Resolution resolution, ScriptBy by) const;
    void inspect(std::string& out, const Digest& key, ScriptBy by) const;
    // These two also bring the index up to date, in bounded steps.
    void list(std::string& out, const KeyQuery& query, ScriptBy by) const;
    void count_unknown(std::string& out, ScriptBy by) const;

    std::string channel(const Digest& key) const { return prefix_ + "done:" + key.hex(); }
    // Parses the key from one of this store's channel names.
    std::optional<Digest> key_of_channel(std::string_view channel) const;
    const std::string& prefix() const { return prefix_; }

    // Tests set this to override Redis's clock in the scripts; 0 means the real clock.
    std::uint64_t now_micros = 0;

  private:
    RedisCommand begin(std::string& out, RedisScript script, ScriptBy by, const Digest& key,
                       std::size_t arguments) const;
    RedisCommand begin(std::string& out, RedisScript script, ScriptBy by, const Claim& claim,
                       std::size_t arguments) const;

    std::string prefix_;
};

// ---- Replies ----------------------------------------------------------------------------------------------

struct RedisFailure {
    RedisError kind = RedisError::kOther;
    std::string error;
};

template <typename T>
using RedisResult = std::variant<RedisFailure, T>;

// These three never return CommandFailed or Busy.
RedisResult<ClaimReply> read_arrive(const redisReply& reply);
RedisResult<RenewReply> read_renew(const redisReply& reply);
RedisResult<SettleReply> read_settle(const redisReply& reply);

RedisResult<Resolved> read_resolve(const redisReply& reply);
RedisResult<KeyView> read_inspect(const redisReply& reply);
RedisResult<KeyPage> read_list(const redisReply& reply);
// Returns no count if Redis forbids the commands of the index.
RedisResult<std::optional<std::uint64_t>> read_count_unknown(const redisReply& reply);

// True if the script has made a claim or recorded a response. If a fail-over loses either, a request may be
// executed again. The loss of any other write leaves a key in flight or unknown.
bool reports_claim_or_response(const redisReply& reply);

// Returns nullopt if the reply is not an error.
std::optional<RedisFailure> error_of(const redisReply& reply);
std::string_view text_of(const redisReply& reply);  // empty for non-text replies

}  // namespace outrider::idempotency
