// The Lua scripts of a Redis store. redis/scripts.h describes what they keep in Redis.
//
// KEYS[1] is the key, whose last 64 characters are its digest, and KEYS[2] is the counter. ARGV[1] is the
// time in microseconds in tests, and otherwise empty.
//
// A full Redis refuses a script only at its first write, and only if that command can use more memory. A new
// claim begins with such a command. Every other script begins with one that cannot, so the outcome of a
// request that was forwarded is recorded even in a full Redis.
#include <array>
#include <initializer_list>
#include <string>
#include <string_view>

#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {
namespace {
namespace lua {

// ---- Parts that scripts share -----------------------------------------------------------------------------

// read() returns a key like KeyState. Its `phase` is like phase_at() in rules.cc, and nil if the key is
// absent. Each index_call may fail, because a Redis user may lack the permissions for the index.
constexpr std::string_view kKeys = R"lua(
local now = tonumber(ARGV[1])
if not now then
  local time = redis.call('TIME')
  now = time[1] * 1000000 + time[2]
end
local prefix, digest = string.sub(KEYS[1], 1, -65), string.sub(KEYS[1], -64)
local function text(n) return string.format('%.0f', n) end
local function expire(name, at) redis.call('PEXPIRE', name, text(math.ceil((at - now) / 1000))) end

local function read(name)
  local v = redis.call('HMGET', prefix .. name, 'phase', 'alias_of', 'why', 'fingerprint', 'operation',
    'token', 'generation', 'again', 'resolved', 'key', 'claimed', 'renewed_until', 'lease_end', 'expires',
    'window_end', 'multipart_operation')
  if not v[1] or v[2] then return {name = name} end
  if not v[15] then error('OUTRIDER_FORMAT') end
  local k = {name = name, stored_phase = v[1], why = v[3], fingerprint = v[4], token = v[6],
    operation = v[16] or v[5], generation = v[7], reexecution = v[8] == '1', resolved = v[9] == '1', key = v[10],
    claimed = tonumber(v[11]), lease_end = tonumber(v[12]), attempt_end = tonumber(v[13]),
    expires = tonumber(v[14]), window_end = tonumber(v[15])}
  if now >= k.expires then return k end
  k.phase = v[1]
  if k.phase == 'in_flight' and now >= k.lease_end then k.phase, k.why = 'unknown', '1' end
  return k
end

local index_call = redis.pcall
local leases, unknown = prefix .. 'leases', prefix .. 'unknown'
local function label_set(key) return prefix .. 'label:' .. redis.sha1hex(key) end
local function index(k)
  if k.phase ~= 'in_flight' then index_call('ZREM', leases, k.name) end
  if k.phase ~= 'unknown' then index_call('ZREM', unknown, k.name) end
  if k.phase == 'in_flight' then index_call('ZADD', leases, text(k.lease_end), k.name) end
  if k.phase == 'unknown' then index_call('ZADD', unknown, text(k.expires), k.name) end
end
local function due(set, limit) return index_call('ZRANGEBYSCORE', set, '-inf', text(now), 'LIMIT', 0, limit) end
local function drop_expired(set, limit)
  local names = due(set, limit)
  if #names > 0 then index_call('ZREM', set, unpack(names)) end
end
)lua";

// These functions change the key of KEYS[1].
constexpr std::string_view kChanges = R"lua(
local function release_operation(k)
  local entry = prefix .. 'operation:' .. k.operation
  if redis.call('HMGET', entry, 'key')[1] == digest then redis.call('DEL', entry) end
end
local function notify(k)
  index(k)
  redis.pcall('PUBLISH', prefix .. 'done:' .. digest, '')
end
local function make_absent(k)
  redis.call('DEL', KEYS[1])
  release_operation(k)
  index_call('ZREM', label_set(k.key), digest)
  k.phase = nil
  notify(k)
end
local function make_void(token, ends)
  local mark = prefix .. 'void:' .. token
  redis.call('DEL', mark)  -- for a full Redis
  redis.call('HSET', mark, 'key', digest)
  expire(mark, ends)
end
local function make_settled(k, phase, ...)
  if phase == 'done' then k.expires = k.window_end end
  expire(KEYS[1], k.expires)
  redis.call('HSET', KEYS[1], 'phase', phase, 'expires', text(k.expires), ...)
  k.phase = phase
  notify(k)
end
)lua";

// ARGV[2] to ARGV[11] are a Claim.
constexpr std::string_view kClaim = R"lua(
local token, fingerprint, operation, lease, attempt, window, on_unknown, route, key, request_id =
  unpack(ARGV, 2, 11)
local operation_entry = prefix .. 'operation:' .. operation

local function other_holder()
  local name = redis.call('HMGET', operation_entry, 'key')[1]
  local holder = name and name ~= digest and read(name)
  return holder and holder.phase and holder.operation == operation and holder
end

local function new_claim(claimed)
  local k = {name = digest, phase = 'in_flight', stored_phase = 'in_flight', operation = operation, key = key,
    claimed = claimed, attempt_end = claimed + attempt}
  k.lease_end = math.min(now + lease, k.attempt_end)
  k.window_end = math.max(claimed + window, k.attempt_end)
  k.expires = on_unknown == 'release' and k.attempt_end or k.window_end
  return k
end

local function write_claim(k, generation, holds_operation)
  redis.call('DEL', KEYS[1])
  redis.call('HSET', KEYS[1], 'phase', 'in_flight', 'fingerprint', fingerprint, 'operation', operation,
    'token', token, 'generation', generation, 'again', '0', 'claimed', text(k.claimed),
    'renewed_until', text(k.lease_end), 'lease_end', text(k.attempt_end), 'expires', text(k.expires),
    'window_end', text(k.window_end), 'route', route, 'key', key, 'request_id', request_id)
  expire(KEYS[1], k.expires)
  if holds_operation then
    redis.call('HSET', operation_entry, 'key', digest)
    expire(operation_entry, k.window_end)
  end
  index(k)
  if key == '' then return end
  local set = label_set(key)
  drop_expired(set, 2)
  index_call('ZADD', set, text(k.window_end), digest)
  if index_call('ZCOUNT', set, '(' .. text(k.window_end), '+inf') == 0 then expire(set, k.window_end) end
end
)lua";

// ARGV[12] to ARGV[14] are the generation or 0, the claim's age, and '1' for Settlement::again.
// `open` mirrors may_settle() in rules.cc. restore() claims a free key again, unless the time of the claim
// that `limit` names has passed. Only a response restores a void claim, because it proves an execution.
constexpr std::string_view kOwner = R"lua(
local generation, age, again = ARGV[12], ARGV[13], ARGV[14] == '1'
local k = read(digest)
local own = k.phase and k.token == token and (generation == '0' or k.generation == generation)
local open = own and k.phase ~= 'done'

local function restore(limit, has_response)
  if k.phase then return false end
  if not has_response and redis.call('HEXISTS', prefix .. 'void:' .. token, 'key') == 1 then return false end
  local lost = new_claim(now - age)
  if now >= lost[limit] then return false end
  lost.expires = math.max(lost.expires, lost[limit])
  write_claim(lost, generation, not other_holder())
  k = lost
  return true
end
)lua";

constexpr std::string_view kView = R"lua(
local function view(k)
  local hash = prefix .. k.name
  local v = redis.call('HMGET', hash, 'status', 'route', 'request_id')
  local replayable, bytes = 0, 0
  if k.phase == 'done' then
    replayable = redis.call('HEXISTS', hash, 'body')
    bytes = redis.call('HSTRLEN', hash, 'headers') + redis.call('HSTRLEN', hash, 'body')
  end
  return {k.phase, k.name, tonumber(k.why or '0'), k.resolved and 0 or tonumber(v[1] or '0'), replayable,
    tonumber(k.generation), k.claimed, k.lease_end, k.attempt_end, k.expires, bytes, v[2] or '', k.key, v[3] or ''}
end
)lua";

// update_index() moves the keys whose lease has passed, drops expired keys, and adds the keys that the index
// has missed. It returns true if it must be called again. STEP keys take Redis a few milliseconds.
constexpr std::string_view kIndexUpdate = R"lua(
local STEP = 100
index_call = redis.call

local function scan_keys(cursor)
  local page, names = redis.call('SCAN', cursor, 'COUNT', 2 * STEP), {}
  for _, name in ipairs(page[2]) do
    if #name == #prefix + 64 and string.sub(name, 1, #prefix) == prefix
        and not string.find(name, '%X', #prefix + 1) then
      names[#names + 1] = string.sub(name, -64)
    end
  end
  return page[1], names
end

local function add_missed_claims()
  local state = prefix .. 'index'
  local v = redis.call('HMGET', state, 'claims', 'cursor', 'missed')
  local missed = v[3] or text((redis.call('GET', KEYS[2]) or 0) - (v[1] or 0))
  if missed == '0' then return false end
  local cursor, names = scan_keys(v[2] or '0')
  local keys = {}
  for i, name in ipairs(names) do keys[i] = read(name) end  -- may fail, so before any write
  redis.call('HDEL', state, 'cursor', 'missed')
  for _, k in ipairs(keys) do
    if k.phase and k.phase ~= 'done' then index(k) end
  end
  if cursor == '0' then
    redis.call('HINCRBY', state, 'claims', missed)
  else
    redis.call('HSET', state, 'cursor', cursor, 'missed', missed)
  end
  return cursor ~= '0'
end

local function update_index()
  drop_expired(unknown, STEP)
  local lapsed = due(leases, STEP)
  for _, name in ipairs(lapsed) do index(read(name)) end
  return #lapsed == STEP or add_missed_claims()
end
)lua";

// ---- Scripts ----------------------------------------------------------------------------------------------

constexpr std::string_view kArrive = R"lua(
local k = read(digest)
if k.phase and (k.fingerprint ~= fingerprint or k.operation ~= operation) then return {'mismatch'} end
if k.phase == 'in_flight' then return {'in_flight', k.lease_end - now, digest} end
if k.phase == 'unknown' then
  if on_unknown ~= 'reexecute' then return {'unknown', tonumber(k.why), k.expires - now} end
  if now < k.attempt_end then return {'in_flight', k.attempt_end - now, digest} end
elseif k.phase then
  local done = redis.call('HMGET', KEYS[1], 'status', 'headers', 'body')
  if not done[3] then return {'done', k.resolved and 0 or tonumber(done[1])} end
  return {'replay', tonumber(done[1]), done[2], done[3]}
end
local holder = other_holder()
if holder and holder.phase == 'in_flight' then return {'in_flight', holder.lease_end - now, holder.name} end
if holder then return {'other_credentials'} end

local generation = redis.call('INCR', KEYS[2])
if k.generation and generation <= tonumber(k.generation) then  -- the counter was lost, the key was not
  generation = k.generation + 1
  redis.call('SET', KEYS[2], text(generation))
end
write_claim(new_claim(now), text(generation), true)
if k.phase then redis.call('HSET', KEYS[1], 'again', '1', 'why', k.why) end
index_call('HINCRBY', prefix .. 'index', 'claims', 1)
return {'claimed', generation, k.phase and 1 or 0}
)lua";

constexpr std::string_view kRenew = R"lua(
if restore('attempt_end') then return 'renewed' end
if not open or k.stored_phase ~= 'in_flight' or now >= k.attempt_end then return 'late' end
k.phase, k.lease_end = 'in_flight', math.max(k.lease_end, math.min(now + lease, k.attempt_end))
expire(KEYS[1], k.expires)
redis.call('HSET', KEYS[1], 'renewed_until', text(k.lease_end))
index(k)
return 'renewed'
)lua";

constexpr std::string_view kCompleted = R"lua(
local status, stored, headers, body, rejected = ARGV[15], ARGV[16] == '1', ARGV[17], ARGV[18], ARGV[19] == '1'
local recorded = stored and 'recorded' or 'recorded_without_response'
if not (open or own and k.resolved or restore('window_end', true)) then
  return own and again and recorded or 'late'
end
make_settled(k, 'done', 'status', status)
if stored then redis.call('HSET', KEYS[1], 'headers', headers, 'body', body) end
if k.resolved then redis.call('HSET', KEYS[1], 'resolved', '0') end
if rejected and not k.reexecution and not k.resolved then release_operation(k) end
return recorded
)lua";

// A released reexecution reverts to unknown. The earlier attempt ended before this claim.
constexpr std::string_view kReleased = R"lua(
if again then make_void(token, new_claim(now).window_end) end
if again and not k.phase then return 'released' end
if not open then return 'late' end
if k.reexecution then make_settled(k, 'unknown', 'lease_end', text(k.claimed)) else make_absent(k) end
return 'released'
)lua";

constexpr std::string_view kAborted = R"lua(
if not (open or restore('expires')) then return 'late' end
make_settled(k, 'unknown', 'why', '0')
drop_expired(unknown, 2)
return 'unknown'
)lua";

// ARGV[2] is '1' if the request was executed.
constexpr std::string_view kResolve = R"lua(
local k = read(digest)
if not k.phase then return 'absent' end
if k.phase ~= 'unknown' then return 'not_unknown' end
if ARGV[2] == '1' then
  make_settled(k, 'done', 'status', '200', 'resolved', '1')
elseif now < k.attempt_end then
  return 'early'
else
  make_void(k.token, k.expires)
  make_absent(k)
end
return 'resolved'
)lua";

constexpr std::string_view kInspect = R"lua(
local k = read(digest)
return k.phase and view(k) or 'absent'
)lua";

// ARGV[2] to ARGV[4] are the cursor, the phase or '', and perhaps the client's key. The reply is the next
// cursor and the keys. The cursor '0' restarts a listing that waits for the index.
constexpr std::string_view kList = R"lua(
local cursor, phase, key = ARGV[2] == '' and '0' or ARGV[2], ARGV[3], ARGV[4]
local set, names = key and label_set(key) or phase == 'unknown' and unknown, {}
if set == unknown and cursor == '0' and update_index() then return {'0'} end
if set then
  local page = redis.call('ZSCAN', set, cursor, 'COUNT', STEP)
  cursor = page[1]
  for i = 1, #page[2], 2 do names[#names + 1] = page[2][i] end
else
  cursor, names = scan_keys(cursor)
end
local reply = {cursor == '0' and '' or cursor}
for _, name in ipairs(names) do
  local k = read(name)
  if k.phase and (phase == '' or k.phase == phase) and (not key or k.key == key) then
    reply[#reply + 1] = view(k)
  elseif set == unknown then  -- the key has changed or is gone
    index(k)
  end
end
return reply
)lua";

constexpr std::string_view kCountUnknown = R"lua(
local function says(problem, ...)
  local message = type(problem) == 'table' and problem.err or tostring(problem)
  for _, code in ipairs({...}) do
    if string.find(message, code, 1, true) then return true end
  end
  return false
end
local updated, problem = pcall(update_index)
if not updated and says(problem, 'OUTRIDER_FORMAT') then error('OUTRIDER_FORMAT') end
-- A server that takes no writes can still count what the index has.
if not updated and not says(problem, 'OOM ', 'READONLY ', 'MISCONF ', 'NOREPLICAS ') then return 'forbidden' end
local allowed, count = pcall(function()
  return redis.call('ZCOUNT', unknown, '(' .. text(now), '+inf') + redis.call('ZCOUNT', leases, '-inf', text(now))
end)
return allowed and count or 'forbidden'
)lua";

std::string script_of(std::initializer_list<std::string_view> parts) {
    std::string text(kKeys);
    for (const std::string_view part : parts)
        text += part;
    return text;
}

std::array<std::string, kRedisScripts> all_scripts() {
    return {script_of({kClaim, kArrive}),
            script_of({kClaim, kOwner, kRenew}),
            script_of({kChanges, kClaim, kOwner, kCompleted}),
            script_of({kChanges, kClaim, kOwner, kReleased}),
            script_of({kChanges, kClaim, kOwner, kAborted}),
            script_of({kChanges, kResolve}),
            script_of({kView, kInspect}),
            script_of({kView, kIndexUpdate, kList}),
            script_of({kIndexUpdate, kCountUnknown})};
}

}  // namespace lua
}  // namespace

std::string_view script_text(RedisScript script) {
    static const std::array<std::string, kRedisScripts> texts = lua::all_scripts();
    return texts[static_cast<std::size_t>(script)];
}

}  // namespace outrider::idempotency
