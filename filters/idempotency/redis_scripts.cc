#include "filters/idempotency/redis_scripts.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <limits>

#include <openssl/evp.h>

#include "base/hex.h"

namespace outrider::idempotency {
namespace {

// Scripts
// ---------------------------------------------------------------------------------------------------------
// KEYS[1]: the key. ARGV[1]: the time in microseconds, in tests; else "".

#define OUTRIDER_LUA_NOW                    \
    "local now = tonumber(ARGV[1])\n"       \
    "if not now then\n"                     \
    "  local time = redis.call('TIME')\n"   \
    "  now = time[1] * 1000000 + time[2]\n" \
    "end\n"                                 \
    "local function text(n) return string.format('%.0f', n) end\n"

// `phase` is the effective phase, like phase_at() in rules.cc, or false if absent. `why` is derived likewise.
// Digests are the last 64 characters of a key.
#define OUTRIDER_LUA_PHASE                                                                      \
    "local prefix, digest = string.sub(KEYS[1], 1, -65), string.sub(KEYS[1], -64)\n"            \
    "local function read(name)\n"                                                               \
    "  local k = redis.call('HMGET', prefix .. name, 'phase', 'expires', 'lease_end', 'why',\n" \
    "    'fingerprint', 'token', 'generation', 'again', 'operation', 'alias_of')\n"             \
    "  if not k[1] or k[10] or now >= tonumber(k[2]) then return k, false, k[4] end\n"          \
    "  if k[1] == 'in_flight' and now >= tonumber(k[3]) then return k, 'unknown', '1' end\n"    \
    "  return k, k[1], k[4]\n"                                                                  \
    "end\n"                                                                                     \
    "local k, phase, why = read(digest)\n"

// Releases the key's hold on its operation.
#define OUTRIDER_LUA_RELEASE_OPERATION                                                                  \
    "local function let_go()\n"                                                                         \
    "  local entry = k[9] and prefix .. 'operation:' .. k[9]\n"                                         \
    "  if entry and redis.call('HMGET', entry, 'key')[1] == digest then redis.call('DEL', entry) end\n" \
    "end\n"

// Mirrors may_settle() in rules.cc. ARGV[2]: token, ARGV[3]: generation or 0, ARGV[4]: '1' on a resend.
#define OUTRIDER_LUA_OWNER                                                            \
    "local own = phase and k[6] == ARGV[2] and (ARGV[3] == '0' or k[7] == ARGV[3])\n" \
    "local open = own and phase ~= 'done'\n"                                          \
    "local again = ARGV[4] == '1'\n"

// Notifies the waiters.
#define OUTRIDER_LUA_NOTIFY \
    "local function tell() redis.pcall('PUBLISH', prefix .. 'done:' .. digest, '') end\n"

// KEYS[2]: the counter. ARGV: now, fingerprint, token, lease, window (not below the lease), '1' to reexecute,
// operation, former key or "".
// The counter is the first write, so that an out-of-memory error leaves nothing changed.
constexpr std::string_view kArrive = OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE R"lua(
local function judge(name, k, phase, why)
  if not phase then return nil end
  if k[5] ~= ARGV[2] or (k[9] and k[9] ~= ARGV[7]) then return {'mismatch'} end
  if phase == 'in_flight' then return {'in_flight', tonumber(k[3]) - now, name} end
  if phase == 'unknown' then
    if ARGV[6] == '1' then return nil end
    return {'unknown', tonumber(why), tonumber(k[2]) - now, name == digest and 0 or 1}
  end
  local done = redis.call('HMGET', prefix .. name, 'status', 'headers', 'body')
  if not done[3] then return {'done', tonumber(done[1])} end
  return {'replay', tonumber(done[1]), done[2], done[3]}
end
local verdict = judge(digest, k, phase, why)
if not phase and ARGV[8] ~= '' then verdict = judge(ARGV[8], read(ARGV[8])) end
if verdict then return verdict end
local operation = prefix .. 'operation:' .. ARGV[7]
local holder = redis.call('HMGET', operation, 'key')[1]
if holder and holder ~= digest then
  local h, holder_phase = read(holder)
  if holder_phase and h[9] == ARGV[7] then
    if holder_phase == 'in_flight' then return {'in_flight', tonumber(h[3]) - now, holder} end
    return {'other_credentials'}
  end
end
local generation = redis.call('INCR', KEYS[2])
if k[7] and generation <= tonumber(k[7]) then  -- the counter was lost, the key was not
  generation = tonumber(k[7]) + 1
  redis.call('SET', KEYS[2], text(generation))
end
local again = phase and '1' or '0'
if k[1] then redis.call('DEL', KEYS[1]) end
redis.call('HSET', KEYS[1], 'phase', 'in_flight', 'fingerprint', ARGV[2], 'token', ARGV[3], 'generation', text(generation),
  'again', again, 'claimed', text(now), 'lease_end', text(now + ARGV[4]), 'expires', text(now + ARGV[5]),
  'operation', ARGV[7])
if phase then redis.call('HSET', KEYS[1], 'why', why) end
redis.call('HSET', operation, 'key', digest)
local window = text(math.ceil(ARGV[5] / 1000))
redis.call('PEXPIRE', KEYS[1], window)
redis.call('PEXPIRE', operation, window)
if ARGV[8] ~= '' and not select(2, read(ARGV[8])) then
  local alias, expires = prefix .. ARGV[8], text(now + ARGV[5])
  redis.call('DEL', alias)
  redis.call('HSET', alias, 'alias_of', digest, 'phase', 'in_flight', 'fingerprint', ARGV[2], 'generation', text(generation),
    'claimed', text(now), 'lease_end', expires, 'expires', expires)
  redis.call('PEXPIRE', alias, window)
end
return {'claimed', generation, tonumber(again)}
)lua";

// ARGV: now, owner, again, status, '1' when the response is stored, headers, body, '1' for a rejection.
constexpr std::string_view kCompleted =
    OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE OUTRIDER_LUA_OWNER OUTRIDER_LUA_NOTIFY OUTRIDER_LUA_RELEASE_OPERATION
    R"lua(
local kept = ARGV[6] == '1'
local recorded = kept and 'recorded' or 'recorded_without_answer'
if own and again and phase == 'done' then return recorded end
if not open then return 'late' end
if kept then
  redis.call('HSET', KEYS[1], 'phase', 'done', 'status', ARGV[5], 'headers', ARGV[7], 'body', ARGV[8])
else
  redis.call('HSET', KEYS[1], 'phase', 'done', 'status', ARGV[5])
end
if ARGV[9] == '1' and k[8] ~= '1' then let_go() end
tell()
return recorded
)lua";

// ARGV: now, owner, again. A released reexecution reverts to unknown: the earlier outcome is still not known.
constexpr std::string_view kReleased =
    OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE OUTRIDER_LUA_OWNER OUTRIDER_LUA_NOTIFY OUTRIDER_LUA_RELEASE_OPERATION
    R"lua(
if again and not phase then return 'released' end
if not open then return 'late' end
if k[8] == '1' then
  redis.call('HSET', KEYS[1], 'phase', 'unknown')
else
  redis.call('DEL', KEYS[1])
  let_go()
end
tell()
return 'released'
)lua";

constexpr std::string_view kAborted =
    OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE OUTRIDER_LUA_OWNER OUTRIDER_LUA_NOTIFY R"lua(
if not open then return 'late' end
redis.call('HSET', KEYS[1], 'phase', 'unknown', 'why', '0')
tell()
return 'unknown'
)lua";

constexpr std::string_view kForget =
    OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE OUTRIDER_LUA_NOTIFY OUTRIDER_LUA_RELEASE_OPERATION R"lua(
if not phase then return 'absent' end
if phase == 'in_flight' then return 'in_flight' end
redis.call('DEL', KEYS[1])
let_go()
tell()
return 'forgotten'
)lua";

constexpr std::string_view kInspect = OUTRIDER_LUA_NOW OUTRIDER_LUA_PHASE R"lua(
if not phase then return {'absent'} end
local v = redis.call('HMGET', KEYS[1], 'status', 'claimed')
local headers, body = redis.call('HSTRLEN', KEYS[1], 'headers'), redis.call('HSTRLEN', KEYS[1], 'body')
return {phase, tonumber(why or '0'), tonumber(v[1] or '0'), redis.call('HEXISTS', KEYS[1], 'body'), tonumber(k[7]),
  tonumber(v[2]), tonumber(k[2]), tonumber(k[3]), headers + body}
)lua";

constexpr std::array<std::string_view, kRedisScripts> kScripts{kArrive,  kCompleted, kReleased,
                                                               kAborted, kForget,    kInspect};

std::string sha1_hex(std::string_view text) {
    std::array<unsigned char, EVP_MAX_MD_SIZE> digest{};
    unsigned size = 0;
    EVP_Digest(text.data(), text.size(), digest.data(), &size, EVP_sha1(), nullptr);
    std::string out;
    for (const unsigned char byte : std::span(digest).first(size)) {
        out.push_back(kHexLower[byte >> 4]);
        out.push_back(kHexLower[byte & 15]);
    }
    return out;
}

std::uint64_t micros_of(Duration d) {
    return static_cast<std::uint64_t>(std::chrono::ceil<std::chrono::microseconds>(d).count());
}

}  // namespace

std::string_view script_text(RedisScript script) {
    return kScripts[static_cast<std::size_t>(script)];
}

const std::string& script_sha(RedisScript script) {
    static const std::array<std::string, kRedisScripts> shas = [] {
        std::array<std::string, kRedisScripts> all;
        std::transform(kScripts.begin(), kScripts.end(), all.begin(), sha1_hex);
        return all;
    }();
    return shas[static_cast<std::size_t>(script)];
}

// Commands
// ---------------------------------------------------------------------------------------------------------

namespace {
void append_size(std::string& out, char type, std::uint64_t size) {
    char digits[24];
    digits[0] = type;
    char* end = std::to_chars(digits + 1, digits + sizeof digits - 2, size).ptr;
    *end++ = '\r';
    *end++ = '\n';
    out.append(digits, static_cast<std::size_t>(end - digits));
}
}  // namespace

RedisCommand::RedisCommand(std::string& out, std::size_t words) : out_(out) {
    append_size(out_, '*', words);
}

RedisCommand& RedisCommand::word(std::string_view word) {
    append_size(out_, '$', word.size());
    out_.append(word).append("\r\n");
    return *this;
}

RedisCommand& RedisCommand::number(std::uint64_t value) {
    char digits[24];
    const char* const end = std::to_chars(digits, digits + sizeof digits, value).ptr;
    return word({digits, static_cast<std::size_t>(end - digits)});
}

RedisCommand RedisScripts::begin(std::string& out, RedisScript script, ScriptBy by, const Digest& key,
                                 bool counter, std::size_t arguments) const {
    out.clear();
    RedisCommand command(out, 5 + (counter ? 1 : 0) + arguments);
    if (by == ScriptBy::kSha) {
        command.word("EVALSHA").word(script_sha(script));
    } else {
        command.word("EVAL").word(script_text(script));
    }
    command.number(counter ? 2 : 1);
    append_size(out, '$', prefix_.size() + 2 * Digest::kSize);
    out.append(prefix_).append(key.hex()).append("\r\n");
    if (counter) {
        constexpr std::string_view kCounter = "generation";
        append_size(out, '$', prefix_.size() + kCounter.size());
        out.append(prefix_).append(kCounter).append("\r\n");
    }
    if (now_micros != 0) {
        command.number(now_micros);
    } else {
        command.word("");
    }
    return command;
}

void RedisScripts::arrive(std::string& out, const Arrive& arrive, ScriptBy by) const {
    const KeyedRequest& request = arrive.request;
    begin(out, RedisScript::kArrive, by, request.key, true, 7)
        .word(request.fingerprint.raw())
        .number(arrive.token.value)
        .number(micros_of(arrive.lease))
        .number(micros_of(std::max(arrive.window, arrive.lease)))
        .word(arrive.reexecute ? "1" : "0")
        .word(request.operation.hex())
        .word(request.former_key ? request.former_key->hex() : "");
}

void RedisScripts::settle(std::string& out, const Settle& settle, ScriptBy by) const {
    const auto owner = [&](RedisCommand command) {
        return command.number(settle.owner.token.value)
            .number(settle.owner.generation.value)
            .word(settle.again ? "1" : "0");
    };
    if (std::holds_alternative<Aborted>(settle.report)) {
        owner(begin(out, RedisScript::kAborted, by, settle.key, false, 3));
        return;
    }
    const Completed* const completed = std::get_if<Completed>(&settle.report);
    if (completed == nullptr) {
        owner(begin(out, RedisScript::kReleased, by, settle.key, false, 3));
        return;
    }
    const StoredResponse* const response = completed->completion.response.get();
    owner(begin(out, RedisScript::kCompleted, by, settle.key, false, 8))
        .number(completed->completion.status)
        .word(response != nullptr ? "1" : "0")
        .word(response != nullptr ? std::string_view(response->headers) : "")
        .word(response != nullptr ? std::string_view(response->body) : "")
        .word(completed->completion.rejected ? "1" : "0");
}

void RedisScripts::forget(std::string& out, const Digest& key, ScriptBy by) const {
    begin(out, RedisScript::kForget, by, key, false, 0);
}

void RedisScripts::inspect(std::string& out, const Digest& key, ScriptBy by) const {
    begin(out, RedisScript::kInspect, by, key, false, 0);
}

std::optional<Digest> RedisScripts::key_of_channel(std::string_view channel) const {
    const std::string begin = prefix_ + "done:";
    if (!channel.starts_with(begin)) return std::nullopt;
    return parse_digest(channel.substr(begin.size()));
}

// Replies
// ---------------------------------------------------------------------------------------------------------

namespace {

// Reads an array that a script returned. A missing or mistyped element reads as empty or 0.
class Fields {
  public:
    explicit Fields(const redisReply& reply) : reply_(reply) {}

    std::string_view text(std::size_t i) const {
        const redisReply* const element = at(i);
        return element != nullptr ? text_of(*element) : std::string_view();
    }
    std::int64_t number(std::size_t i) const {
        const redisReply* const element = at(i);
        return element != nullptr && element->type == REDIS_REPLY_INTEGER ? element->integer : 0;
    }
    Duration micros(std::size_t i) const {
        constexpr std::int64_t kMax = std::numeric_limits<std::int64_t>::max() / 4000;
        return std::chrono::microseconds(std::clamp<std::int64_t>(number(i), 0, kMax));
    }
    std::optional<std::uint16_t> status(std::size_t i) const {
        const std::int64_t n = number(i);
        if (n < 100 || n > 999) return std::nullopt;
        return static_cast<std::uint16_t>(n);
    }
    bool has(std::size_t size) const { return reply_.type == REDIS_REPLY_ARRAY && reply_.elements == size; }

  private:
    const redisReply* at(std::size_t i) const { return i < reply_.elements ? reply_.element[i] : nullptr; }
    const redisReply& reply_;
};

RedisFailure not_understood() {
    return {RedisError::kOther, "a reply that this version does not understand"};
}

std::optional<UnknownReason> why_of(std::int64_t value) {
    if (value < 0 || value > static_cast<std::int64_t>(UnknownReason::kRestart)) return std::nullopt;
    return static_cast<UnknownReason>(value);
}

}  // namespace

std::string_view text_of(const redisReply& reply) {
    const bool text = reply.type == REDIS_REPLY_STRING || reply.type == REDIS_REPLY_STATUS ||
                      reply.type == REDIS_REPLY_ERROR;
    return text ? std::string_view(reply.str, reply.len) : std::string_view();
}

std::optional<RedisFailure> error_of(const redisReply& reply) {
    if (reply.type != REDIS_REPLY_ERROR) return std::nullopt;
    return RedisFailure{classify_redis_error(text_of(reply)), std::string(text_of(reply))};
}

ArriveReply read_arrive(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const Fields fields(reply);
    if (reply.type != REDIS_REPLY_ARRAY) return not_understood();
    const std::string_view what = fields.text(0);
    if (what == "claimed" && fields.has(3) && fields.number(1) > 0) {
        return Claimed{{static_cast<std::uint64_t>(fields.number(1))}, fields.number(2) != 0};
    }
    if (what == "in_flight" && fields.has(3)) {
        if (const auto key = parse_digest(fields.text(2))) return InFlight{fields.micros(1), *key};
    }
    if (what == "other_credentials") return OtherCredentials{};
    if (what == "mismatch") return Mismatch{};
    if (what == "unknown" && fields.has(4)) {
        if (const auto why = why_of(fields.number(1)))
            return Unknown{*why, fields.micros(2), fields.number(3) != 0};
    }
    const auto status = fields.status(1);
    if (what == "done" && status) return DoneWithoutResponse{*status};
    if (what == "replay" && fields.has(4) && status) {
        return Replay{*status, std::make_shared<const StoredResponse>(
                                   StoredResponse{std::string(fields.text(2)), std::string(fields.text(3))})};
    }
    return not_understood();
}

std::variant<RedisFailure, Settled> read_settle(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const std::string_view what = text_of(reply);
    if (what == "recorded") return Settled::kRecorded;
    if (what == "recorded_without_answer") return Settled::kRecordedWithoutResponse;
    if (what == "released") return Settled::kReleased;
    if (what == "unknown") return Settled::kUnknown;
    if (what == "late") return Settled::kTooLate;
    return not_understood();
}

std::variant<RedisFailure, Forgotten> read_forget(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const std::string_view what = text_of(reply);
    if (what == "forgotten") return Forgotten::kForgotten;
    if (what == "absent") return Forgotten::kAbsent;
    if (what == "in_flight") return Forgotten::kInFlight;
    return not_understood();
}

std::variant<RedisFailure, KeyView> read_inspect(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const Fields fields(reply);
    const std::string_view phase = fields.text(0);
    if (phase == "absent") return KeyView{};
    const auto why = why_of(fields.number(1));
    if (!fields.has(9) || !why) return not_understood();
    KeyView view;
    view.generation = static_cast<std::uint64_t>(fields.number(4));
    view.claimed = {fields.number(5)};
    view.expires = {fields.number(6)};
    if (phase == "in_flight") {
        view.phase = KeyPhase::kInFlight;
        view.lease_end = WallTime{fields.number(7)};
    } else if (phase == "unknown") {
        view.phase = KeyPhase::kUnknown;
        view.why = *why;
    } else if (phase == "done") {
        view.phase = KeyPhase::kDone;
        view.status = fields.status(2).value_or(0);
        view.replayable = fields.number(3) != 0;
        view.response_bytes = static_cast<std::uint64_t>(std::max<std::int64_t>(fields.number(8), 0));
    } else {
        return not_understood();
    }
    return view;
}

}  // namespace outrider::idempotency
