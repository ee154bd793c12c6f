#include "filters/idempotency/stores/redis/old_keys.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/log.h"
#include "filters/idempotency/stores/redis/format.h"

namespace outrider::idempotency {
namespace {
namespace redis_old_keys {

constexpr std::string_view kField = "uuids";
constexpr std::string_view kIndexed = "indexed";

// A step reads about 200 entries, which takes Redis a millisecond or two.
constexpr Duration kStepPause = std::chrono::milliseconds(10);

// The pause after a pass is at least kPauseMin, and lasts as long as kPassesPerPause such passes.
constexpr Duration kPauseMin = std::chrono::seconds(10);
constexpr int kPassesPerPause = 10;

RedisRequest refusable(RedisRequest request) {
    request.may_be_refused = true;
    return request;
}

}  // namespace redis_old_keys
}  // namespace

std::optional<RedisRequest> add_old_key_request(const RedisNames& names, const KeyView& key, WallTime now) {
    if (!is_random_uuid(key.label.key) || !parse_request_name(key.label.request).headers.empty())
        return std::nullopt;
    const std::int64_t millis =
        std::max<std::int64_t>(key.expires.unix_micros - now.unix_micros, 0) / 1000 + 1;
    return redis_old_keys::refusable(script_request(
        RedisScript::kAddOldKey, {names.old_keys(redis_tag(key.label.key), key.label)},
        {key.id.raw(), std::to_string(millis), std::to_string(kRedisOldKeysMax * Digest::kSize)}));
}

void RedisOldKeys::start() {
    if (started_) return;
    started_ = true;
    read_marker();
}

void RedisOldKeys::read_marker() {
    // A store in another format must not be modified.
    if (shared_.format != RedisFormat::kCurrent) {
        loop_.schedule(pass_timer_, redis_old_keys::kPauseMin);
        return;
    }

    router_.ask(key_request({"HGET", redis_marker_name(router_.names()), redis_old_keys::kField}),
                [this](const RedisAnswer& answer) {
                    if (answer.reply == nullptr) {
                        loop_.schedule(pass_timer_, redis_old_keys::kPauseMin);
                    } else if (text_of(*answer.reply) != redis_old_keys::kIndexed) {
                        begin_pass(parse_decimal(text_of(*answer.reply)));
                    }
                });
}

void RedisOldKeys::begin_pass(std::optional<std::uint64_t> last_found_at) {
    const std::string life = std::to_string(millis_of(redis_old_keys::kPauseMin));
    router_.ask(
        redis_old_keys::refusable(key_request({"SET", router_.names().indexing(), "", "NX", "PX", life})),
        [this, last_found_at](const RedisAnswer& answer) {
            if (answer.reply == nullptr || text_of(*answer.reply) != "OK") {
                loop_.schedule(pass_timer_, redis_old_keys::kPauseMin);
                return;
            }
            pass_ = {.began = loop_.now(), .last_found_at = last_found_at};
            read_page();
        });
}

void RedisOldKeys::read_page() {
    search_.list({.phase = {}, .key = {}, .cursor = pass_.cursor}, [this](const Result<KeyPage>& page) {
        if (page) {
            add_keys(*page);
            return;
        }
        // The next pass comes soon, because the keys behind the cursor may have no entries yet.
        loop_.schedule(pass_timer_, redis_old_keys::kPauseMin);
    });
}

void RedisOldKeys::add_keys(const KeyPage& page) {
    std::vector<RedisRequest> requests;
    for (const KeyView& key : page.keys) {
        if (auto request = add_old_key_request(router_.names(), key, loop_.wall()))
            requests.push_back(std::move(*request));
    }
    pass_.cursor = page.cursor;

    const auto take = [this](std::size_t, const RedisAnswer& answer) {
        if (answer.reply == nullptr || error_of(*answer.reply)) {
            pass_.failed = true;
        } else if (reports_write(*answer.reply)) {
            ++pass_.added;
        }
        return true;
    };
    const auto go_on = [this] {
        if (pass_.cursor.empty()) {
            end_pass();
            return;
        }
        hold_lock(redis_old_keys::kPauseMin);
        loop_.schedule(step_timer_, redis_old_keys::kStepPause);
    };
    router_.ask_all({.count = requests.size(),
                     .make = [requests](std::size_t i) { return requests[i]; },
                     .take = take,
                     .done = go_on});
}

void RedisOldKeys::end_pass() {
    if (pass_.added != 0)
        log_info("store {}: indexed the UUIDs of keys from an earlier release: {}", shared_.settings.name,
                 pass_.added);

    const std::string marker = redis_marker_name(router_.names());
    const auto now = static_cast<std::uint64_t>(loop_.wall().unix_seconds());
    if (pass_.added != 0 || pass_.failed || !pass_.last_found_at) {
        write(script_request(RedisScript::kNotePass, {marker}, {std::to_string(now)}));
    } else if (now >= *pass_.last_found_at + kQuietTime.count()) {
        write(script_request(RedisScript::kNotePass, {marker}, {redis_old_keys::kIndexed}));
    }

    const Duration pause =
        std::max(redis_old_keys::kPauseMin, (loop_.now() - pass_.began) * redis_old_keys::kPassesPerPause);
    hold_lock(pause);
    loop_.schedule(pass_timer_, pause + redis_old_keys::kStepPause);
}

void RedisOldKeys::hold_lock(Duration time) {
    write(key_request({"SET", router_.names().indexing(), "", "PX", std::to_string(millis_of(time))}));
}

void RedisOldKeys::write(RedisRequest request) {
    router_.send(redis_old_keys::refusable(std::move(request)), [](const RedisAnswer&) {});
}

}  // namespace outrider::idempotency
