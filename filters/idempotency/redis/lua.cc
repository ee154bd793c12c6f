// The Lua scripts of a Redis store. redis/scripts.h describes what they keep in Redis.
//
// KEYS[1] is the key, whose last 64 characters are its digest, and KEYS[2] never exists. ARGV[1] is the time
// in microseconds in tests, and otherwise empty.
//
// A full Redis refuses a script only at its first write, and only if that command can use more memory. A new
// claim begins with such a command. Every other script begins with one that cannot, so the outcome of a
// request that was forwarded is recorded even in a full Redis.
//
// Redis makes a script's functions and tables anew in each call, which took a fifth of its time. So a key is
// a set of local variables, and the shared parts are pasted in where a script says $name.
#include <algorithm>
#include <array>
#include <string>
#include <string_view>

#include "base/check.h"
#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {
namespace {
namespace lua {

// ---- Parts that scripts share -----------------------------------------------------------------------------

constexpr std::string_view kBegin = R"lua(
local now = tonumber(ARGV[1])
if not now then
  local time = redis.call('TIME')
  now = time[1] * 1000000 + time[2]
end
local name, prefix = KEYS[1], string.sub(KEYS[1], 1, -65)
local function text(n) return string.format('%.0f', n) end
)lua";

// $read declares the key `name`, like a KeyState. `phase` is like phase_at(), and false for an absent key.
constexpr std::string_view kRead = R"lua(
local fields = redis.call('HMGET', name, 'state', 'claim')
local stored_phase, why, reexecution, from_response, status, generation, claimed, lease_end, attempt_end,
  expires, window_end = struct.unpack('<sBBBHdddddd', fields[1] or string.rep('\0', 54))
local claim, phase, why_unknown = fields[2], now < expires and stored_phase, why
if phase == 'in_flight' and now >= lease_end then phase, why_unknown = 'unknown', 1 end
local was_unknown = phase == 'unknown'
)lua";

constexpr std::string_view kState = R"lua(struct.pack('<sBBBHdddddd', phase, why, reexecution, from_response,
  status, generation, claimed, lease_end, attempt_end, expires, window_end))lua";

// The sorted sets hold whole names: above 64 bytes, Redis uses no list that each ZADD must search.
constexpr std::string_view kIndex = R"lua(
if phase ~= 'in_flight' then redis.call('ZREM', prefix .. 'leases', name) end
if phase ~= 'unknown' and was_unknown then redis.call('ZREM', prefix .. 'unknown', name) end
if phase == 'in_flight' then redis.call('ZADD', prefix .. 'leases', text(lease_end), name) end
if phase == 'unknown' then redis.call('ZADD', prefix .. 'unknown', text(expires), name) end
)lua";

constexpr std::string_view kDropExpired = R"lua(
local function drop_expired(set, limit)
  local names = redis.call('ZRANGEBYSCORE', set, '-inf', text(now), 'LIMIT', 0, limit)
  if #names > 0 then redis.call('ZREM', set, unpack(names)) end
end
)lua";

// In the scripts of a claim, ARGV[2] is the field `claim`, ARGV[3] begins with the policy, and ARGV[4] is the
// time from a claim to its window_end in milliseconds. $new_claim sets the key's variables from `claimed`.
constexpr std::string_view kNewClaim = R"lua(
local lease, attempt, window, window_from_response, releases = struct.unpack('<ddddd', ARGV[3])
phase, why, reexecution, from_response, status, claim = 'in_flight', 0, 0, window_from_response, 0, ARGV[2]
attempt_end = claimed + attempt
lease_end = math.min(now + lease, attempt_end)
window_end = from_response == 1 and attempt_end + window or math.max(claimed + window, attempt_end)
expires = (releases == 1 or from_response == 1) and attempt_end or window_end
)lua";

// $hold_operation makes the key the holder. If another key holds the operation, `held` is a request's reply.
constexpr std::string_view kHoldOperation = R"lua(
local operation, held = string.sub(ARGV[2], 1, 64), nil
local entry = prefix .. 'operation:' .. operation
local added = redis.pcall('SET', entry, name, 'NX', 'PX', ARGV[4])  -- a full Redis still names the holder
if not (added and added.ok) then
  local name = redis.call('GET', entry) or name
  $read
  if name ~= KEYS[1] and phase and string.sub(claim, 1, 64) == operation then
    held = phase == 'in_flight' and {'in_flight', lease_end - now, name} or {'other_credentials'}
  else
    redis.call('SET', entry, KEYS[1], 'PX', ARGV[4])
  end
end
)lua";

constexpr std::string_view kWriteClaim = R"lua(
$index
redis.call('HSET', name, 'state', $state, 'claim', claim)
redis.call('PEXPIRE', name, ARGV[4])
local key = struct.unpack('<I4c0', claim, 113)
if key ~= '' and not redis.call('SET', prefix .. 'label:' .. key, name, 'NX', 'PX', ARGV[4]) then
  $drop_expired
  local set = prefix .. 'labels:' .. key
  drop_expired(set, 2)
  redis.call('ZADD', set, text(window_end), name)
  if redis.call('ZCOUNT', set, '(' .. text(window_end), '+inf') == 0 then redis.call('PEXPIRE', set, ARGV[4]) end
end
)lua";

// $settle stores the key's new phase. ARGV[5] and ARGV[6] are the headers and the body of a stored response.
constexpr std::string_view kSettle = R"lua(
if phase == 'done' then expires = window_end end
$index
if ARGV[6] then
  redis.call('HSET', name, 'state', $state, 'headers', ARGV[5], 'body', ARGV[6])
elseif phase then
  redis.call('HSET', name, 'state', $state)
else
  local operation, _, _, key = struct.unpack('<c64c32c16I4c0', claim)
  redis.call('DEL', name)
  redis.call('ZREM', prefix .. 'labels:' .. key, name)
  for _, entry in ipairs({prefix .. 'operation:' .. operation, prefix .. 'label:' .. key}) do
    if redis.call('GET', entry) == name then redis.call('DEL', entry) end
  end
end
redis.pcall('PUBLISH', name, '')
)lua";

// The rest of ARGV[3] describes the owner and its report. `open` mirrors may_settle() in rules.cc.
constexpr std::string_view kOwner = R"lua(
local own_generation, age, again, own_status, rejected = struct.unpack('<ddddd', ARGV[3], 49)
$read
local own = phase and claim == ARGV[2] and (own_generation == 0 or generation == own_generation)
local open = own and phase ~= 'done'
)lua";

// $restore claims a free key again, unless it is too late for the `report`. A response proves an execution,
// so it also restores a void claim, unless an operator has discarded that very response.
constexpr std::string_view kRestore = R"lua(
if not phase then
  claimed = now - age
  $new_claim
  local limit = ({renewal = attempt_end, abort = expires, response = window_end})[report]
  local void = redis.call('GET', prefix .. 'void:' .. string.sub(claim, 97, 112))
  if now >= limit or void == 'discarded' or void and report ~= 'response' then return 'late' end
  stored_phase, generation, expires, open = phase, own_generation, math.max(expires, limit), true
  redis.call('DEL', name)
  $hold_operation
  $write_claim
end
)lua";

constexpr std::string_view kView = R"lua(
local key, route, request_id = struct.unpack('<I4c0I4c0I4c0', claim, 113)
local view = {phase, name, why_unknown, status, redis.call('HEXISTS', name, 'body'), generation, claimed,
  lease_end, attempt_end, expires, redis.call('HSTRLEN', name, 'headers') + redis.call('HSTRLEN', name, 'body'),
  route, key, request_id}
)lua";

// scan_keys() returns the next cursor, and the keys among about `count` names.
constexpr std::string_view kScanKeys = R"lua(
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
constexpr std::string_view kUpdateIndex = R"lua(
local STEP, leases, unknown = 100, prefix .. 'leases', prefix .. 'unknown'
$drop_expired
local function update_index()
  drop_expired(unknown, STEP)
  local lapsed = redis.call('ZRANGEBYSCORE', leases, '-inf', text(now), 'LIMIT', 0, STEP)
  for _, name in ipairs(lapsed) do
    $read
    $index
  end
  return #lapsed == STEP
end
)lua";

// ---- Scripts ----------------------------------------------------------------------------------------------

// The reply to a first claim is its generation alone, which is the cheapest reply.
constexpr std::string_view kArrive = R"lua(
$read
if phase and string.sub(claim, 1, 96) ~= string.sub(ARGV[2], 1, 96) then return {'mismatch'} end
if phase == 'in_flight' then return {'in_flight', lease_end - now, name} end
if phase == 'unknown' then
  local reexecutes = struct.unpack('<d', ARGV[3], 41)
  if reexecutes == 0 then return {'unknown', why_unknown, expires - now} end
  if now < attempt_end then return {'in_flight', attempt_end - now, name} end
elseif phase then
  local response = redis.call('HMGET', name, 'headers', 'body')
  return response[2] and {'replay', status, response[1], response[2]} or {'done', status}
end
local former_counter = string.sub(prefix, 1, -4) .. 'generation'
if redis.call('GET', former_counter) then return {err = 'OUTRIDER_FORMAT ' .. former_counter} end
$hold_operation
if held then return held end
generation, claimed = redis.call('INCR', prefix .. 'generation'), now
if claim and not phase then redis.call('DEL', name) end  -- drops an expired response
$new_claim
if was_unknown then reexecution, why = 1, why_unknown end
$write_claim
return was_unknown and {'reclaimed', generation} or generation
)lua";

constexpr std::string_view kRenew = R"lua(
local report = 'renewal'
$owner
$restore
if not open or stored_phase ~= 'in_flight' or now >= attempt_end then return 'late' end
local lease = struct.unpack('<d', ARGV[3])
phase, lease_end = 'in_flight', math.max(lease_end, math.min(now + lease, attempt_end))
redis.call('DEL', KEYS[2])  -- for a full Redis
redis.call('HSET', name, 'state', $state)
$index
return 'renewed'
)lua";

constexpr std::string_view kCompleted = R"lua(
local report, recorded = 'response', ARGV[6] and 'recorded' or 'recorded_without_response'
$owner
$restore
local resolved = own and phase == 'done' and status == 0
if not (open or resolved) then return own and again == 1 and recorded or 'late' end
if from_response == 1 and now < attempt_end then
  window_end, attempt_end = window_end - (attempt_end - now), now
  redis.call('PEXPIRE', name, text(math.ceil((window_end - now) / 1000)))
end
phase, status, from_response = 'done', own_status, 0
$settle
if rejected == 1 and reexecution == 0 and not resolved then
  local entry = prefix .. 'operation:' .. string.sub(claim, 1, 64)
  if redis.call('GET', entry) == name then redis.call('DEL', entry) end
end
return recorded
)lua";

// A released reexecution reverts to unknown. The earlier attempt ended before this claim.
constexpr std::string_view kReleased = R"lua(
$owner
if again == 1 then
  redis.call('DEL', KEYS[2])  -- for a full Redis
  redis.call('SET', prefix .. 'void:' .. string.sub(ARGV[2], 97, 112), 'removed', 'PX', ARGV[4])
  if not phase then return 'released' end
end
if not open then return 'late' end
phase, attempt_end = reexecution == 1 and 'unknown', claimed
$settle
return 'released'
)lua";

constexpr std::string_view kAborted = R"lua(
local report = 'abort'
$owner
$restore
if not open then return 'late' end
phase, why = 'unknown', 0
$settle
$drop_expired
drop_expired(prefix .. 'unknown', 2)
return 'unknown'
)lua";

// ARGV[2] is 'executed', 'not_executed' or 'force'.
constexpr std::string_view kResolve = R"lua(
$read
if not phase then return 'absent' end
if phase ~= 'unknown' and not (phase == 'done' and ARGV[2] == 'force') then return 'not_unknown' end
if phase == 'unknown' and ARGV[2] ~= 'executed' and now < attempt_end then return 'early' end
phase = ARGV[2] == 'executed' and 'done'
$settle
if not phase then
  redis.call('SET', prefix .. 'void:' .. string.sub(claim, 97, 112), status ~= 0 and 'discarded' or 'removed',
    'PX', text(math.ceil((window_end - now) / 1000)))
end
return 'resolved'
)lua";

constexpr std::string_view kInspect = R"lua(
$read
if not phase then return 'absent' end
$view
return view
)lua";

// ARGV[2] to ARGV[4] are the cursor, the phase or '', and perhaps the client's key. The reply is the next
// cursor and the keys. The cursor '0' restarts a listing that waits for the index.
constexpr std::string_view kList = R"lua(
$scan_keys
$update_index
local cursor, wanted_phase, wanted_key = ARGV[2] == '' and '0' or ARGV[2], ARGV[3], ARGV[4]
local set, names = wanted_key and prefix .. 'labels:' .. wanted_key or wanted_phase == 'unknown' and unknown, {}
if set == unknown and cursor == '0' and update_index() then return {'0'} end
if set then
  if wanted_key and cursor == '0' then names[1] = redis.call('GET', prefix .. 'label:' .. wanted_key) or nil end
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
  $read
  if phase and (wanted_phase == '' or phase == wanted_phase) then
    $view
    if key == (wanted_key or key) then reply[#reply + 1] = view end
  elseif set == unknown then  -- the key has changed or is gone
    was_unknown = true
    $index
  end
end
return reply
)lua";

// A server that takes no writes can still count what the index has.
constexpr std::string_view kCountUnknown = R"lua(
$update_index
pcall(update_index)
return redis.call('ZCOUNT', unknown, '(' .. text(now), '+inf') + redis.call('ZCOUNT', leases, '-inf', text(now))
)lua";

// ARGV[2] is FormerKeys::position: the cursor of a SCAN, or '' after its end; the counter of 0.2 at its
// start; and the live key that expires last among those found. The SCAN starts again when that key is gone.
constexpr std::string_view kFindFormer = R"lua(
$scan_keys
local former = string.sub(prefix, 1, -4)
local counter = redis.call('GET', former .. 'generation')
if not counter then return {'', 0, ''} end
local function expires(name) return tonumber(redis.call('HMGET', name, 'expires')[1]) or 0 end
local cursor, counted, last = string.match(ARGV[2], '^(%d*) (%S*) (%S*)')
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

struct Part {
    std::string_view name;
    std::string_view text;
};
constexpr std::array kParts{Part{"$read", kRead},
                            Part{"$state", kState},
                            Part{"$index", kIndex},
                            Part{"$drop_expired", kDropExpired},
                            Part{"$new_claim", kNewClaim},
                            Part{"$hold_operation", kHoldOperation},
                            Part{"$write_claim", kWriteClaim},
                            Part{"$settle", kSettle},
                            Part{"$owner", kOwner},
                            Part{"$restore", kRestore},
                            Part{"$view", kView},
                            Part{"$scan_keys", kScanKeys},
                            Part{"$update_index", kUpdateIndex}};

std::string whole(std::string_view script) {
    std::string text = std::string(kBegin).append(script);
    for (std::size_t at = text.find('$'); at != std::string::npos; at = text.find('$', at)) {
        const auto is_named = [&](const Part& part) {
            return text.compare(at, part.name.size(), part.name) == 0;
        };
        const auto part = std::ranges::find_if(kParts, is_named);
        require(part != kParts.end(), "a dollar sign in a script must name a part");
        text.replace(at, part->name.size(), part->text);
    }
    return text;
}

}  // namespace lua
}  // namespace

std::string_view script_text(RedisScript script) {
    static const std::array<std::string, kRedisScripts> texts{
        lua::whole(lua::kArrive),    lua::whole(lua::kRenew),   lua::whole(lua::kCompleted),
        lua::whole(lua::kReleased),  lua::whole(lua::kAborted), lua::whole(lua::kResolve),
        lua::whole(lua::kInspect),   lua::whole(lua::kList),    lua::whole(lua::kCountUnknown),
        lua::whole(lua::kFindFormer)};
    return texts[static_cast<std::size_t>(script)];
}

}  // namespace outrider::idempotency
