// The Lua scripts of a Redis store. redis/scripts.h describes what they keep in Redis.
//
// KEYS[1] is the key, whose last 64 characters are its digest, and KEYS[2] never exists. ARGV[1] is the time
// in microseconds in tests, and otherwise empty.
//
// A full Redis refuses a script only at its first write, and only if that command can use more memory. A new
// claim begins with such a command. Every other script begins with one that cannot, so the outcome of a
// request that was forwarded is recorded even in a full Redis.
//
// Each command, argument, table and function costs Redis time in every call, even a function that is only
// defined. bench/idempotency measures the sum for kArrive and kCompleted.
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
// absent. The sorted sets hold whole names: above 64 bytes, Redis uses no list that each ZADD must search.
constexpr std::string_view kKeys = R"lua(
local now = tonumber(ARGV[1])
if not now then
  local time = redis.call('TIME')
  now = time[1] * 1000000 + time[2]
end
local prefix = string.sub(KEYS[1], 1, -65)
local function text(n) return string.format('%.0f', n) end

local function read(name)
  local v = redis.call('HMGET', name, 'state', 'claim')
  if not v[1] then return {name = name} end
  local stored_phase, why, reexecution, from_response, status, generation, claimed, lease_end, attempt_end,
    expires, window_end = struct.unpack('<sBBBHdddddd', v[1])
  local phase = now < expires and stored_phase or nil
  if phase == 'in_flight' and now >= lease_end then phase = 'unknown' end
  return {name = name, claim = v[2], phase = phase, stored_phase = stored_phase, why = why, status = status,
    why_unknown = stored_phase == 'in_flight' and 1 or why, reexecution = reexecution, generation = generation,
    from_response = from_response, claimed = claimed, lease_end = lease_end, attempt_end = attempt_end,
    expires = expires, window_end = window_end}
end
local function state_of(k)
  return struct.pack('<sBBBHdddddd', k.phase, k.why, k.reexecution, k.from_response, k.status, k.generation,
    k.claimed, k.lease_end, k.attempt_end, k.expires, k.window_end)
end

local leases, unknown = prefix .. 'leases', prefix .. 'unknown'
local function index(k, earlier_phase)
  if k.phase ~= 'in_flight' then redis.call('ZREM', leases, k.name) end
  if k.phase ~= 'unknown' and earlier_phase == 'unknown' then redis.call('ZREM', unknown, k.name) end
  if k.phase == 'in_flight' then redis.call('ZADD', leases, text(k.lease_end), k.name) end
  if k.phase == 'unknown' then redis.call('ZADD', unknown, text(k.expires), k.name) end
end
local function drop_expired(set, limit)
  local names = redis.call('ZRANGEBYSCORE', set, '-inf', text(now), 'LIMIT', 0, limit)
  if #names > 0 then redis.call('ZREM', set, unpack(names)) end
end
)lua";

// These functions change the key of KEYS[1].
constexpr std::string_view kChanges = R"lua(
local function make_settled(k, phase, ...)
  local earlier_phase = k.phase
  k.phase = phase
  if phase == 'done' then k.expires = k.window_end end
  index(k, earlier_phase)
  if phase then redis.call('HSET', KEYS[1], 'state', state_of(k), ...) else redis.call('DEL', KEYS[1]) end
  redis.pcall('PUBLISH', KEYS[1], '')
end
local function release(entry)
  if redis.call('GET', entry) == KEYS[1] then redis.call('DEL', entry) end
end
)lua";

constexpr std::string_view kRemoval = R"lua(
local function make_absent(k)
  local operation, _, _, key = struct.unpack('<c64c32c16I4c0', k.claim)
  make_settled(k, nil)
  release(prefix .. 'operation:' .. operation)
  release(prefix .. 'label:' .. key)
  redis.call('ZREM', prefix .. 'labels:' .. key, KEYS[1])
end
local function make_void(claim, why, life)
  local mark = prefix .. 'void:' .. string.sub(claim, 97, 112)
  redis.call('DEL', mark)  -- for a full Redis
  redis.call('SET', mark, why, 'PX', life)
end
)lua";

// ARGV[2] is the field `claim`, and ARGV[3] begins with the policy. ARGV[4] is the time from a claim to its
// window_end in milliseconds.
constexpr std::string_view kClaim = R"lua(
local claim, life = ARGV[2], ARGV[4]

local function new_claim(claimed)
  local lease, attempt, window, from_response, releases = struct.unpack('<ddddd', ARGV[3])
  local attempt_end = claimed + attempt
  local window_end = from_response == 1 and attempt_end + window or math.max(claimed + window, attempt_end)
  return {name = KEYS[1], phase = 'in_flight', why = 0, reexecution = 0, from_response = from_response,
    status = 0, generation = 0, claimed = claimed, lease_end = math.min(now + lease, attempt_end),
    attempt_end = attempt_end, window_end = window_end,
    expires = (releases == 1 or from_response == 1) and attempt_end or window_end}
end

-- Returns the other key that holds the operation, or else makes this key the holder.
local function hold_operation()
  local operation = string.sub(claim, 1, 64)
  local entry = prefix .. 'operation:' .. operation
  local added = redis.pcall('SET', entry, KEYS[1], 'NX', 'PX', life)  -- a full Redis still names the holder
  if added and added.ok then return nil end
  local name = redis.call('GET', entry)
  local holder = name and name ~= KEYS[1] and read(name)
  if holder and holder.phase and string.sub(holder.claim, 1, 64) == operation then return holder end
  redis.call('SET', entry, KEYS[1], 'PX', life)
end

local function write_claim(k, earlier_phase)
  index(k, earlier_phase)
  redis.call('HSET', KEYS[1], 'state', state_of(k), 'claim', claim)
  redis.call('PEXPIRE', KEYS[1], life)
  local key = struct.unpack('<I4c0', claim, 113)
  if key == '' or redis.call('SET', prefix .. 'label:' .. key, KEYS[1], 'NX', 'PX', life) then return end
  local set = prefix .. 'labels:' .. key
  drop_expired(set, 2)
  redis.call('ZADD', set, text(k.window_end), KEYS[1])
  if redis.call('ZCOUNT', set, '(' .. text(k.window_end), '+inf') == 0 then redis.call('PEXPIRE', set, life) end
end
)lua";

// The rest of ARGV[3] describes the owner and its report. `open` mirrors may_settle() in rules.cc.
//
// restore() claims a free key again, unless the time of the claim that `limit` names has passed. A response
// proves an execution, so it also restores a void claim, unless an operator has discarded that very response.
// The function contains kClaim, so that an ordinary report does not pay for those definitions.
constexpr std::string_view kOwnerBegin = R"lua(
local generation, age, again, status, rejected = struct.unpack('<ddddd', ARGV[3], 49)
local k = read(KEYS[1])
local own = k.phase and k.claim == ARGV[2] and (generation == 0 or k.generation == generation)
local open = own and k.phase ~= 'done'

local function restore(limit, has_response)
  if k.phase then return false end
)lua";
constexpr std::string_view kOwnerEnd = R"lua(
  local void = redis.call('GET', prefix .. 'void:' .. string.sub(claim, 97, 112))
  if void == 'discarded' or void and not has_response then return false end
  local lost = new_claim(now - age)
  if now >= lost[limit] then return false end
  lost.generation, lost.expires = generation, math.max(lost.expires, lost[limit])
  redis.call('DEL', KEYS[1])
  hold_operation()
  write_claim(lost, 'unknown')
  k = lost
  return true
end
)lua";

constexpr std::string_view kView = R"lua(
local function view(k)
  local key, route, request_id = struct.unpack('<I4c0I4c0I4c0', k.claim, 113)
  local replayable, bytes = 0, 0
  if k.phase == 'done' then
    replayable = redis.call('HEXISTS', k.name, 'body')
    bytes = redis.call('HSTRLEN', k.name, 'headers') + redis.call('HSTRLEN', k.name, 'body')
  end
  return {k.phase, k.name, k.why_unknown, k.status, replayable, k.generation, k.claimed, k.lease_end,
    k.attempt_end, k.expires, bytes, route, key, request_id}
end
)lua";

// scan_keys() returns the next cursor, and the keys among about `count` names.
constexpr std::string_view kScan = R"lua(
local function scan_keys(begin, cursor, count)
  local page, names = redis.call('SCAN', cursor, 'COUNT', count), {}
  for _, name in ipairs(page[2]) do
    if #name == #begin + 64 and string.sub(name, 1, #begin) == begin
        and not string.find(name, '%X', #begin + 1) then
      names[#names + 1] = name
    end
  end
  return page[1], names
end
)lua";

// update_index() moves the keys whose lease has passed, and drops expired keys. It returns true if it must be
// called again. STEP keys take Redis a few milliseconds.
constexpr std::string_view kIndexUpdate = R"lua(
local STEP = 100
local function update_index()
  drop_expired(unknown, STEP)
  local lapsed = redis.call('ZRANGEBYSCORE', leases, '-inf', text(now), 'LIMIT', 0, STEP)
  for _, name in ipairs(lapsed) do index(read(name), 'unknown') end
  return #lapsed == STEP
end
)lua";

// ---- Scripts ----------------------------------------------------------------------------------------------

// The reply to a first claim is its generation alone, which is the cheapest reply.
constexpr std::string_view kArrive = R"lua(
local k = read(KEYS[1])
if k.phase and string.sub(k.claim, 1, 96) ~= string.sub(claim, 1, 96) then return {'mismatch'} end
if k.phase == 'in_flight' then return {'in_flight', k.lease_end - now, k.name} end
if k.phase == 'unknown' then
  local reexecutes = struct.unpack('<d', ARGV[3], 41)
  if reexecutes == 0 then return {'unknown', k.why_unknown, k.expires - now} end
  if now < k.attempt_end then return {'in_flight', k.attempt_end - now, k.name} end
elseif k.phase then
  local response = redis.call('HMGET', KEYS[1], 'headers', 'body')
  if not response[2] then return {'done', k.status} end
  return {'replay', k.status, response[1], response[2]}
end
local former_counter = string.sub(prefix, 1, -4) .. 'generation'
if redis.call('GET', former_counter) then return {err = 'OUTRIDER_FORMAT ' .. former_counter} end

local holder = hold_operation()
if holder and holder.phase == 'in_flight' then return {'in_flight', holder.lease_end - now, holder.name} end
if holder then return {'other_credentials'} end

local new = new_claim(now)
new.generation = redis.call('INCR', prefix .. 'generation')
if k.claim and not k.phase then redis.call('DEL', KEYS[1]) end  -- drops an expired response
if k.phase then new.reexecution, new.why = 1, k.why_unknown end
write_claim(new, k.phase)
return k.phase and {'reclaimed', new.generation} or new.generation
)lua";

constexpr std::string_view kRenew = R"lua(
if restore('attempt_end') then return 'renewed' end
if not open or k.stored_phase ~= 'in_flight' or now >= k.attempt_end then return 'late' end
local earlier_phase, lease = k.phase, struct.unpack('<d', ARGV[3])
k.phase, k.lease_end = 'in_flight', math.max(k.lease_end, math.min(now + lease, k.attempt_end))
redis.call('DEL', KEYS[2])  -- for a full Redis
redis.call('HSET', KEYS[1], 'state', state_of(k))
index(k, earlier_phase)
return 'renewed'
)lua";

// ARGV[5] and ARGV[6] are the headers and the body, if the response is stored.
constexpr std::string_view kCompleted = R"lua(
local recorded = ARGV[6] and 'recorded' or 'recorded_without_response'
local resolved = own and k.phase == 'done' and k.status == 0
if not (open or resolved or restore('window_end', true)) then
  return own and again == 1 and recorded or 'late'
end
if k.from_response == 1 and now < k.attempt_end then
  k.window_end, k.attempt_end = k.window_end - (k.attempt_end - now), now
  redis.call('PEXPIRE', KEYS[1], text(math.ceil((k.window_end - now) / 1000)))
end
k.status, k.from_response = status, 0
if ARGV[6] then make_settled(k, 'done', 'headers', ARGV[5], 'body', ARGV[6]) else make_settled(k, 'done') end
if rejected == 1 and k.reexecution == 0 and not resolved then
  release(prefix .. 'operation:' .. string.sub(k.claim, 1, 64))
end
return recorded
)lua";

// A released reexecution reverts to unknown. The earlier attempt ended before this claim.
constexpr std::string_view kReleased = R"lua(
if again == 1 then make_void(ARGV[2], 'removed', ARGV[4]) end
if again == 1 and not k.phase then return 'released' end
if not open then return 'late' end
k.attempt_end = k.claimed
if k.reexecution == 1 then make_settled(k, 'unknown') else make_absent(k) end
return 'released'
)lua";

constexpr std::string_view kAborted = R"lua(
if not (open or restore('expires')) then return 'late' end
k.why = 0
make_settled(k, 'unknown')
drop_expired(unknown, 2)
return 'unknown'
)lua";

// ARGV[2] is 'executed', 'not_executed' or 'force'.
constexpr std::string_view kResolve = R"lua(
local k = read(KEYS[1])
if not k.phase then return 'absent' end
if k.phase ~= 'unknown' and not (k.phase == 'done' and ARGV[2] == 'force') then return 'not_unknown' end
if ARGV[2] == 'executed' then
  make_settled(k, 'done')
elseif k.phase == 'unknown' and now < k.attempt_end then
  return 'early'
else
  make_void(k.claim, k.status ~= 0 and 'discarded' or 'removed', text(math.ceil((k.window_end - now) / 1000)))
  make_absent(k)
end
return 'resolved'
)lua";

constexpr std::string_view kInspect = R"lua(
local k = read(KEYS[1])
return k.phase and view(k) or 'absent'
)lua";

// ARGV[2] to ARGV[4] are the cursor, the phase or '', and perhaps the client's key. The reply is the next
// cursor and the keys. The cursor '0' restarts a listing that waits for the index.
constexpr std::string_view kList = R"lua(
local cursor, phase, key = ARGV[2] == '' and '0' or ARGV[2], ARGV[3], ARGV[4]
local set, names = key and prefix .. 'labels:' .. key or phase == 'unknown' and unknown, {}
if set == unknown and cursor == '0' and update_index() then return {'0'} end
if set then
  if key and cursor == '0' then names[1] = redis.call('GET', prefix .. 'label:' .. key) or nil end
  local page = redis.call('ZSCAN', set, cursor, 'COUNT', STEP)
  cursor = page[1]
  for i = 1, #page[2], 2 do
    if page[2][i] ~= names[1] then names[#names + 1] = page[2][i] end
  end
else
  cursor, names = scan_keys(prefix, cursor, 2 * STEP)
end
local reply = {cursor == '0' and '' or cursor}
for _, name in ipairs(names) do
  local k = read(name)
  if k.phase and (phase == '' or k.phase == phase)
      and (not key or struct.unpack('<I4c0', k.claim, 113) == key) then
    reply[#reply + 1] = view(k)
  elseif set == unknown then  -- the key has changed or is gone
    index(k, 'unknown')
  end
end
return reply
)lua";

// A server that takes no writes can still count what the index has.
constexpr std::string_view kCountUnknown = R"lua(
pcall(update_index)
return redis.call('ZCOUNT', unknown, '(' .. text(now), '+inf') + redis.call('ZCOUNT', leases, '-inf', text(now))
)lua";

// ARGV[2] is FormerKeys::position: the cursor of a SCAN, or '' after its end; the counter of 0.2 at its
// start; and the live key that expires last among those found. The SCAN starts again when that key is gone.
constexpr std::string_view kFindFormer = R"lua(
local former = string.sub(prefix, 1, -4)
local counter = redis.call('GET', former .. 'generation')
if not counter then return {'', 0, ''} end
local function expires(name) return tonumber(redis.call('HMGET', name, 'expires')[1]) or 0 end
local cursor, counted, last = string.match(ARGV[2], '^(%d*) (%S*) (%S*)$')
local latest = cursor and last ~= '' and expires(last) or 0
if not cursor or last ~= '' and latest <= now then cursor, counted, last, latest = '0', counter, '', 0 end
if cursor == '' and counted ~= counter then cursor, counted = '0', counter end
if cursor == '' and last == '' then
  redis.call('DEL', former .. 'generation', former .. 'index', former .. 'leases', former .. 'unknown')
  return {'', 0, ''}
elseif cursor ~= '' then
  local following, names = scan_keys(former, cursor, 1000)
  for _, name in ipairs(names) do
    local at = expires(name)
    if at > math.max(now, latest) then last, latest = name, at end
  end
  cursor = following == '0' and '' or following
end
return {cursor .. ' ' .. counted .. ' ' .. last, math.ceil(latest / 1000000), former .. 'generation'}
)lua";

std::string script_of(std::initializer_list<std::string_view> parts) {
    std::string text(kKeys);
    for (const std::string_view part : parts)
        text += part;
    return text;
}

std::array<std::string, kRedisScripts> all_scripts() {
    const std::string owner = std::string(kOwnerBegin).append(kClaim).append(kOwnerEnd);
    return {script_of({kClaim, kArrive}),
            script_of({owner, kRenew}),
            script_of({kChanges, owner, kCompleted}),
            script_of({kChanges, kRemoval, owner, kReleased}),
            script_of({kChanges, owner, kAborted}),
            script_of({kChanges, kRemoval, kResolve}),
            script_of({kView, kInspect}),
            script_of({kView, kScan, kIndexUpdate, kList}),
            script_of({kIndexUpdate, kCountUnknown}),
            script_of({kScan, kFindFormer})};
}

}  // namespace lua
}  // namespace

std::string_view script_text(RedisScript script) {
    static const std::array<std::string, kRedisScripts> texts = lua::all_scripts();
    return texts[static_cast<std::size_t>(script)];
}

}  // namespace outrider::idempotency
