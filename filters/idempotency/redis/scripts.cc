#include "filters/idempotency/redis/scripts.h"

#include <algorithm>
#include <array>
#include <bit>
#include <charconv>
#include <limits>
#include <span>
#include <utility>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <openssl/evp.h>

#include "base/little_endian.h"

namespace outrider::idempotency {
namespace {

std::string sha1_hex(std::string_view text) {
    std::array<unsigned char, EVP_MAX_MD_SIZE> digest{};
    unsigned size = 0;
    EVP_Digest(text.data(), text.size(), digest.data(), &size, EVP_sha1(), nullptr);
    return fmt::format("{:02x}", fmt::join(std::span(digest).first(size), ""));
}

std::uint64_t micros_of(Duration d) {
    return static_cast<std::uint64_t>(std::chrono::ceil<std::chrono::microseconds>(d).count());
}

template <typename T>
void append_packed(std::string& out, T value) {
    out.resize(out.size() + sizeof value);
    store_little(out.data() + out.size() - sizeof value, value);
}

// Lua's numbers are doubles, and a script unpacks them faster than it parses text.
void append_doubles(std::string& out, std::initializer_list<std::uint64_t> numbers) {
    for (const std::uint64_t number : numbers)
        append_packed(out, std::bit_cast<std::uint64_t>(static_cast<double>(number)));
}

std::string claim_field(const Claim& claim) {
    const KeyedRequest& request = claim.request;
    std::string field =
        fmt::format("{}{}{:016x}", request.operation.hex(), request.fingerprint.raw(), claim.token.value);
    for (const std::string* part : {&request.label.key, &request.label.route, &request.label.request_id}) {
        append_packed(field, static_cast<std::uint32_t>(part->size()));
        field += *part;
    }
    return field;
}

}  // namespace

const std::string& script_sha(RedisScript script) {
    static const std::array<std::string, kRedisScripts> shas = [] {
        std::array<std::string, kRedisScripts> all;
        for (std::size_t i = 0; i < kRedisScripts; ++i)
            all[i] = sha1_hex(script_text(static_cast<RedisScript>(i)));
        return all;
    }();
    return shas[static_cast<std::size_t>(script)];
}

// ---- Commands ---------------------------------------------------------------------------------------------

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
                                 std::size_t arguments) const {
    out.clear();
    RedisCommand command(out, 6 + arguments);
    if (by == ScriptBy::kSha) {
        command.word("EVALSHA").word(script_sha(script));
    } else {
        command.word("EVAL").word(script_text(script));
    }
    command.number(2);
    append_size(out, '$', prefix_.size() + 2 * Digest::kSize);
    out.append(prefix_).append(key.hex()).append("\r\n");
    command.word(prefix_ + "absent0");
    if (now_micros != 0) {
        command.number(now_micros);
    } else {
        command.word("");
    }
    return command;
}

RedisCommand RedisScripts::begin(std::string& out, RedisScript script, ScriptBy by, const Claim& claim,
                                 std::initializer_list<std::uint64_t> owner, std::size_t arguments) const {
    const IdempotencyPolicy& policy = claim.policy;
    const std::uint64_t attempt = micros_of(policy.attempt);
    const std::uint64_t window = micros_of(policy.window);
    std::string numbers;
    append_doubles(numbers,
                   {micros_of(policy.lease), attempt, window, policy.window_from_response,
                    policy.on_unknown == OnUnknown::kRelease, policy.on_unknown == OnUnknown::kReexecute});
    append_doubles(numbers, owner);
    const std::uint64_t life = policy.window_from_response ? attempt + window : std::max(attempt, window);
    return begin(out, script, by, claim.request.key, 3 + arguments)
        .word(claim_field(claim))
        .word(numbers)
        .number((life + 999) / 1000);
}

void RedisScripts::arrive(std::string& out, const Claim& claim, ScriptBy by) const {
    begin(out, RedisScript::kArrive, by, claim, {}, 0);
}

void RedisScripts::renew(std::string& out, const Claim& claim, Generation generation, Duration age,
                         ScriptBy by) const {
    begin(out, RedisScript::kRenew, by, claim, {generation.value, micros_of(age), 0, 0, 0}, 0);
}

void RedisScripts::settle(std::string& out, const Settlement& settlement, ScriptBy by) const {
    const auto report = [&](RedisScript script, const Completion& completion) {
        const StoredResponse* const response = completion.response.get();
        RedisCommand command = begin(out, script, by, settlement.claim,
                                     {settlement.generation.value, micros_of(settlement.age),
                                      settlement.again, completion.status, completion.rejected},
                                     response != nullptr ? 2 : 0);
        if (response != nullptr) command.word(response->headers).word(response->body);
    };
    if (const auto* completed = std::get_if<Completed>(&settlement.report))
        return report(RedisScript::kCompleted, completed->completion);
    const bool released = std::holds_alternative<Released>(settlement.report);
    report(released ? RedisScript::kReleased : RedisScript::kAborted, {});
}

void RedisScripts::resolve(std::string& out, const Digest& key, Resolution resolution, ScriptBy by) const {
    const std::string_view freed = resolution == Resolution::kForceNotExecuted ? "force" : "not_executed";
    begin(out, RedisScript::kResolve, by, key, 1)
        .word(resolution == Resolution::kExecuted ? "executed" : freed);
}

void RedisScripts::inspect(std::string& out, const Digest& key, ScriptBy by) const {
    begin(out, RedisScript::kInspect, by, key, 0);
}

void RedisScripts::list(std::string& out, const KeyQuery& query, ScriptBy by) const {
    RedisCommand command = begin(out, RedisScript::kList, by, Digest{}, query.key ? 3 : 2);
    command.word(query.cursor).word(query.phase ? state_name(*query.phase) : "");
    if (query.key) command.word(*query.key);
}

void RedisScripts::count_unknown(std::string& out, ScriptBy by) const {
    begin(out, RedisScript::kCountUnknown, by, Digest{}, 0);
}

void RedisScripts::find_former(std::string& out, std::string_view position, ScriptBy by) const {
    begin(out, RedisScript::kFindFormer, by, Digest{}, 1).word(position);
}

std::optional<Digest> RedisScripts::key_of_channel(std::string_view channel) const {
    if (!channel.starts_with(prefix_)) return std::nullopt;
    return parse_digest(channel.substr(prefix_.size()));
}

// ---- Replies ----------------------------------------------------------------------------------------------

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
        if (n != 0 && (n < 100 || n > 999)) return std::nullopt;
        return static_cast<std::uint16_t>(n);
    }
    // Reads the digest at the end of a key's name.
    std::optional<Digest> digest(std::size_t i) const {
        const std::string_view name = text(i);
        return parse_digest(name.substr(name.size() - std::min(name.size(), 2 * Digest::kSize)));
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

// Reads the result of $view in redis/lua.cc.
std::optional<KeyView> read_key_view(const redisReply& reply) {
    const Fields fields(reply);
    const std::string_view phase = fields.text(0);
    const auto id = fields.digest(1);
    const auto why = why_of(fields.number(2));
    if (!fields.has(14) || !id || !why) return std::nullopt;
    KeyView view;
    view.id = *id;
    view.label = {std::string(fields.text(11)), std::string(fields.text(12)), std::string(fields.text(13))};
    view.generation = static_cast<std::uint64_t>(fields.number(5));
    view.claimed = {fields.number(6)};
    view.attempt_end = {fields.number(8)};
    view.expires = {fields.number(9)};
    if (phase == "in_flight") {
        view.phase = KeyPhase::kInFlight;
        view.lease_end = WallTime{fields.number(7)};
    } else if (phase == "unknown") {
        view.phase = KeyPhase::kUnknown;
        view.why = *why;
    } else if (phase == "done") {
        view.phase = KeyPhase::kDone;
        view.status = fields.status(3).value_or(0);
        view.replayable = fields.number(4) != 0;
        view.response_bytes = static_cast<std::uint64_t>(std::max<std::int64_t>(fields.number(10), 0));
    } else {
        return std::nullopt;
    }
    return view;
}

}  // namespace

std::string_view text_of(const redisReply& reply) {
    const bool text = reply.type == REDIS_REPLY_STRING || reply.type == REDIS_REPLY_STATUS ||
                      reply.type == REDIS_REPLY_ERROR;
    return text ? std::string_view(reply.str, reply.len) : std::string_view();
}

bool reports_claim_or_response(const redisReply& reply) {
    if (reply.type == REDIS_REPLY_INTEGER) return true;
    if (reply.type == REDIS_REPLY_ARRAY) return Fields(reply).text(0) == "reclaimed";
    return reply.type == REDIS_REPLY_STRING && text_of(reply).starts_with("recorded");
}

std::optional<RedisFailure> error_of(const redisReply& reply) {
    if (reply.type != REDIS_REPLY_ERROR) return std::nullopt;
    return RedisFailure{classify_redis_error(text_of(reply)), std::string(text_of(reply))};
}

RedisResult<ClaimReply> read_arrive(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    if (reply.type == REDIS_REPLY_INTEGER && reply.integer > 0)
        return Claimed{{static_cast<std::uint64_t>(reply.integer)}};
    const Fields fields(reply);
    if (reply.type != REDIS_REPLY_ARRAY) return not_understood();
    const std::string_view what = fields.text(0);
    if (what == "reclaimed" && fields.has(2) && fields.number(1) > 0) {
        return Claimed{{static_cast<std::uint64_t>(fields.number(1))}, true};
    }
    if (what == "in_flight" && fields.has(3)) {
        if (const auto key = fields.digest(2)) return InFlight{fields.micros(1), *key};
    }
    if (what == "other_credentials") return OtherCredentials{};
    if (what == "mismatch") return Mismatch{};
    if (what == "unknown" && fields.has(3)) {
        if (const auto why = why_of(fields.number(1))) return Unknown{*why, fields.micros(2)};
    }
    const auto status = fields.status(1);
    if (what == "done" && status) return DoneWithoutResponse{*status};
    if (what == "replay" && fields.has(4) && status) {
        return Replay{*status, std::make_shared<const StoredResponse>(
                                   StoredResponse{std::string(fields.text(2)), std::string(fields.text(3))})};
    }
    return not_understood();
}

RedisResult<RenewReply> read_renew(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const std::string_view what = text_of(reply);
    if (what == "renewed") return Renewed{};
    if (what == "late") return NotRenewed{};
    return not_understood();
}

RedisResult<SettleReply> read_settle(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const std::string_view what = text_of(reply);
    if (what == "recorded") return Settled::kRecorded;
    if (what == "recorded_without_response") return Settled::kRecordedWithoutResponse;
    if (what == "released") return Settled::kReleased;
    if (what == "unknown") return Settled::kUnknown;
    if (what == "late") return Settled::kTooLate;
    return not_understood();
}

RedisResult<Resolved> read_resolve(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    const std::string_view what = text_of(reply);
    if (what == "resolved") return Resolved::kResolved;
    if (what == "absent") return Resolved::kAbsent;
    if (what == "not_unknown") return Resolved::kNotUnknown;
    if (what == "early") return Resolved::kTooEarly;
    return not_understood();
}

RedisResult<KeyView> read_inspect(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    if (text_of(reply) == "absent") return KeyView{};
    if (auto view = read_key_view(reply)) return std::move(*view);
    return not_understood();
}

RedisResult<KeyPage> read_list(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    if (reply.type != REDIS_REPLY_ARRAY || reply.elements == 0) return not_understood();
    KeyPage page;
    page.cursor = text_of(*reply.element[0]);
    for (std::size_t i = 1; i < reply.elements; ++i) {
        auto view = read_key_view(*reply.element[i]);
        if (!view) return not_understood();
        page.keys.push_back(std::move(*view));
    }
    return page;
}

RedisResult<std::uint64_t> read_count_unknown(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    if (reply.type != REDIS_REPLY_INTEGER || reply.integer < 0) return not_understood();
    return static_cast<std::uint64_t>(reply.integer);
}

RedisResult<FormerKeys> read_find_former(const redisReply& reply) {
    if (auto error = error_of(reply)) return std::move(*error);
    constexpr std::int64_t kLastSecond = 253'402'300'799;  // of the year 9999
    const Fields fields(reply);
    if (!fields.has(3)) return not_understood();
    return FormerKeys{std::string(fields.text(0)), std::clamp<std::int64_t>(fields.number(1), 0, kLastSecond),
                      std::string(fields.text(2))};
}

}  // namespace outrider::idempotency
