#include "filters/idempotency/stores/redis/format.h"

#include "base/bytes.h"
#include "base/log.h"
#include "base/uv/acceptor.h"

namespace outrider::idempotency {
namespace {
namespace redis_format {

constexpr std::string_view kCurrent = "3";
// In a Redis Cluster, the format's version is copied into this many entries, each with its own hash tag
// (format.h). The copies use the tags from 0 to 15. Those tags hash to slots across the whole range, so the
// copies end up on different masters.
constexpr std::size_t kMarkerCopies = 16;
constexpr std::size_t kIdDigits = 16;

std::string marker_prefix(const RedisNames& names) {
    return names.sharded ? with_hash_tag(names.prefix) : std::string(names.prefix);
}

RedisRequest request(const RedisNames& names, WallTime now) {
    const std::string prefix = marker_prefix(names);
    const std::string identity = fmt::format("{:0{}x} {}", uv::random_seed(), kIdDigits, now.unix_seconds());
    return script_request(RedisScript::kMarker, {prefix + "generation", prefix + "v2:generation"},
                          {kCurrent, identity});
}

// Returns an empty identity if the string is malformed.
StoreIdentity parse_identity(std::string_view text) {
    if (text.find_first_not_of("0123456789abcdef") != kIdDigits) return {};
    const std::uint64_t seconds = parse_decimal(text.substr(kIdDigits + 1, 12)).value_or(0);
    return {.id = std::string(text.substr(0, kIdDigits)),
            .created = {static_cast<std::int64_t>(seconds) * 1'000'000}};
}

// Applies a reply of RedisScript::kMarker to `shared` and to the marker's copies.
void take_reply(RedisRouter& router, RedisShared& shared, const redisReply& reply, Instant now) {
    const auto fields = elements_of(reply);
    const bool current = fields.size() == 1;
    if (current) shared.identity.observe(parse_identity(text_of(*fields[0])), now);

    const RedisFormat format = current ? RedisFormat::kCurrent : RedisFormat::kOther;
    if (shared.format.exchange(format) == format) return;
    if (!current) log_warning("store {}: {}", shared.settings.name, other_format_problem(router.names()));
    if (!router.names().sharded) return;

    for (std::size_t tag = 0; tag < kMarkerCopies; ++tag) {
        const std::string name = router.names().converted(tag);
        RedisRequest copy = current ? key_request({"SET", name, kCurrent}) : key_request({"DEL", name});
        copy.may_be_refused = true;
        router.send(std::move(copy), [](const RedisAnswer&) {});
    }
}

}  // namespace redis_format
}  // namespace

void check_redis_format(uv::Loop& loop, RedisRouter& router, RedisShared& shared,
                        const std::function<void()>& done) {
    const auto read_copy = [&router](std::size_t tag) {
        return key_request({"GET", router.names().converted(tag)});
    };
    const auto take_copy = [&shared](std::size_t, const RedisAnswer& copy) {
        RedisFormat expected = RedisFormat::kUnread;
        if (copy.reply != nullptr && text_of(*copy.reply) == redis_format::kCurrent)
            shared.format.compare_exchange_strong(expected, RedisFormat::kCurrent);
        return true;
    };

    const auto take_marker = [=, &loop, &router, &shared](const RedisAnswer& answer) {
        if (answer.reply != nullptr) redis_format::take_reply(router, shared, *answer.reply, loop.now());
        if (shared.format != RedisFormat::kUnread || !router.names().sharded) {
            done();
            return;
        }
        router.ask_all(
            {.count = redis_format::kMarkerCopies, .make = read_copy, .take = take_copy, .done = done});
    };
    router.ask(redis_format::request(router.names(), loop.wall()), take_marker);
}

std::string other_format_problem(const RedisNames& names) {
    return fmt::format(
        "Redis holds keys in a format that this version cannot read: start the version of Outrider that "
        "wrote them, or stop that version and discard its keys with the Redis commands `DEL {0}generation` "
        "and `DEL {0}v2:generation`",
        redis_format::marker_prefix(names));
}

}  // namespace outrider::idempotency
