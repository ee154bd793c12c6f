#include "filters/idempotency/stores/redis/format.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/bytes.h"
#include "base/log.h"
#include "base/uv/acceptor.h"
#include "filters/idempotency/stores/redis/info.h"

namespace outrider::idempotency {
namespace {
namespace redis_format {

constexpr std::string_view kCurrent = "3";
// In a Redis Cluster, the format's version is copied into this many entries, each with its own hash tag
// (format.h). The copies use the tags from 0 to 15. Those tags hash to slots across the whole range, so the
// copies end up on different masters.
constexpr std::size_t kMarkerCopies = 16;
constexpr std::size_t kIdDigits = 16;

std::string other_format_problem(const RedisNames& names) {
    return fmt::format(
        "Redis holds keys in a format that this version cannot read: start the version of Outrider that "
        "wrote them, or stop that version and discard its keys with the Redis command `DEL {}`",
        redis_marker_name(names));
}

RedisRequest request(const RedisNames& names, WallTime now, bool may_create) {
    const std::string identity = fmt::format("{:0{}x} {}", uv::random_seed(), kIdDigits, now.unix_seconds());
    return script_request(RedisScript::kMarker, {redis_marker_name(names)},
                          {kCurrent, identity, may_create ? "create" : "report"});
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

// Runs one call of check_redis_format(). The router's callbacks keep this object alive.
class Check : public std::enable_shared_from_this<Check> {
  public:
    Check(uv::Loop& loop, RedisRouter& router, RedisShared& shared, std::function<void()> done)
        : loop_(loop), router_(router), shared_(shared), done_(std::move(done)) {}

    void read_marker(bool may_create) {
        const auto take_marker = [this, self = shared_from_this(), may_create](const RedisAnswer& answer) {
            if (!may_create && answer.reply != nullptr && text_of(*answer.reply) == "absent") {
                read_settings();
                return;
            }
            if (answer.reply != nullptr) take_reply(router_, shared_, *answer.reply, loop_.now());
            if (shared_.format == RedisFormat::kUnread && router_.names().sharded) {
                read_copies();
            } else {
                done_();
            }
        };
        router_.ask(request(router_.names(), loop_.wall(), may_create), take_marker);
    }

  private:
    // A master that is down, or that forbids INFO, is not known to lose keys.
    void read_settings() {
        const auto ask_info = [shards = router_.shards()](std::size_t i) {
            return RedisRequest{
                .command = redis_command({"INFO"}), .slot = shards[i], .may_be_refused = true};
        };
        const auto take_info = [this](std::size_t, const RedisAnswer& answer) {
            if (answer.reply == nullptr) return true;
            has_settings_ = true;
            // Any fixed choice among the masters keeps the message from changing with the order of replies.
            refusal_ = std::max(refusal_, redis_setup_refusal(read_redis_info(text_of(*answer.reply))));
            return true;
        };
        router_.ask_all({.count = router_.shards().size(),
                         .make = ask_info,
                         .take = take_info,
                         .done = [self = shared_from_this()] { self->set_up_or_refuse(); }});
    }

    void set_up_or_refuse() {
        if (has_settings_ && refusal_.empty()) {
            read_marker(/*may_create=*/true);
            return;
        }

        // Another thread may have found a marker meanwhile.
        RedisFormat format = shared_.format;
        if (has_settings_ && format != RedisFormat::kCurrent) {
            if (shared_.set_refusal(refusal_)) log_error("store {}: {}", shared_.settings.name, refusal_);
            shared_.format.compare_exchange_strong(format, RedisFormat::kRefused);
        }
        done_();
    }

    void read_copies() {
        const auto read_copy = [this](std::size_t tag) {
            return key_request({"GET", router_.names().converted(tag)});
        };
        const auto take_copy = [this](std::size_t, const RedisAnswer& copy) {
            RedisFormat expected = RedisFormat::kUnread;
            if (copy.reply != nullptr && text_of(*copy.reply) == kCurrent)
                shared_.format.compare_exchange_strong(expected, RedisFormat::kCurrent);
            return true;
        };
        router_.ask_all({.count = kMarkerCopies,
                         .make = read_copy,
                         .take = take_copy,
                         .done = [self = shared_from_this()] { self->done_(); }});
    }

    uv::Loop& loop_;
    RedisRouter& router_;
    RedisShared& shared_;
    const std::function<void()> done_;

    // This is true once a master has replied to INFO.
    bool has_settings_ = false;
    std::string refusal_;
};

}  // namespace redis_format
}  // namespace

void check_redis_format(uv::Loop& loop, RedisRouter& router, RedisShared& shared,
                        const std::function<void()>& done) {
    const bool may_create = shared.settings.accept_loss || shared.format == RedisFormat::kCurrent;
    std::make_shared<redis_format::Check>(loop, router, shared, done)->read_marker(may_create);
}

std::string redis_marker_name(const RedisNames& names) {
    return (names.sharded ? with_hash_tag(names.prefix) : std::string(names.prefix)) + "generation";
}

std::string redis_format_problem(const RedisNames& names, const RedisShared& shared) {
    const RedisFormat format = shared.format;
    if (format == RedisFormat::kRefused) return shared.refusal();
    return format == RedisFormat::kOther ? redis_format::other_format_problem(names) : "";
}

}  // namespace outrider::idempotency
