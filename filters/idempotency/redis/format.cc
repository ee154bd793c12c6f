#include "filters/idempotency/redis/format.h"

#include <algorithm>
#include <ctime>
#include <memory>

#include <fmt/chrono.h>

#include "base/log.h"

namespace outrider::idempotency {
namespace {
namespace redis_format {

constexpr std::string_view kCurrent = "3";
// The first tags have slots all over the range, so their copies of the marker are on different masters.
constexpr std::size_t kMarkerCopies = 16;
constexpr Duration kLogInterval = std::chrono::minutes(10);
constexpr Duration kLifeMax = std::chrono::years(100);

std::string former_prefix(const RedisNames& names) {
    return names.sharded ? with_hash_tag(names.prefix) : std::string(names.prefix);
}

// Holds the variable arguments of RedisScript::kConvert.
struct Conversion {
    std::string expected_counter{};
    std::string cursor{};  // empty: no SCAN
};

RedisRequest request(const RedisNames& names, const Conversion& conversion) {
    const std::string prefix = former_prefix(names);
    const std::string pattern =
        literal_pattern(prefix) + "v2:[0-9a-f]" + std::string(2 * Digest::kSize - 1, '?');
    return script_request(
        RedisScript::kConvert,
        {prefix + "generation", prefix + "v2:generation", prefix + "v2:leases", prefix + "v2:unknown"},
        {kCurrent, conversion.expected_counter, conversion.cursor, pattern});
}

// Applies a reply of RedisScript::kConvert to `shared` and to the marker's copies. Returns true if the store
// has this version's format.
bool take_reply(RedisRouter& router, RedisShared& shared, const redisReply& reply) {
    const bool converted = text_of(reply) == kCurrent;
    const bool was_converted = shared.converted.exchange(converted);
    shared.has_read_marker = true;
    if (converted == was_converted || !router.names().sharded) return converted;

    for (std::size_t tag = 0; tag < kMarkerCopies; ++tag) {
        const std::string name = router.names().converted(tag);
        RedisRequest copy = converted ? key_request({"SET", name, kCurrent}) : key_request({"DEL", name});
        copy.may_be_refused = true;
        router.send(std::move(copy), [](const RedisAnswer&) {});
    }
    return converted;
}

std::string former_keys_problem(const RedisNames& names) {
    return fmt::format(
        "Redis was used by outrider 0.3, and takes no new key while a key of 0.3 may live: stop all sidecars "
        "of 0.3, and then wait until their keys have expired, or give the keys up with the Redis command "
        "`DEL {}v2:generation`, so that retries are executed again",
        former_prefix(names));
}

std::string other_format_problem(const RedisNames& names) {
    return fmt::format(
        "Redis holds keys in a format that this version does not read: start the version of outrider that "
        "wrote them, or stop that version and give its keys up with the Redis command `DEL {}generation`",
        former_prefix(names));
}

}  // namespace redis_format
}  // namespace

void check_redis_format(RedisRouter& router, RedisShared& shared, const std::function<void()>& done) {
    const auto read_copy = [&router](std::size_t tag) {
        return key_request({"GET", router.names().converted(tag)});
    };
    const auto take_copy = [&shared](std::size_t, const RedisAnswer& copy) {
        if (shared.has_read_marker) return false;
        if (copy.reply != nullptr && text_of(*copy.reply) == redis_format::kCurrent) shared.converted = true;
        return true;
    };

    router.ask(redis_format::request(router.names(), {}), [=, &router, &shared](const RedisAnswer& answer) {
        if (answer.reply != nullptr) redis_format::take_reply(router, shared, *answer.reply);
        if (shared.has_read_marker || shared.converted || !router.names().sharded) {
            done();
            return;
        }
        router.ask_all(
            {.count = redis_format::kMarkerCopies, .make = read_copy, .take = take_copy, .done = done});
    });
}

void FormerKeySearch::resume() {
    if (running_) return;
    running_ = true;
    scan();
}

void FormerKeySearch::scan() {
    if (starting_steps_ != 0) --starting_steps_;
    router_.ask(redis_format::request(router_.names(), {.cursor = std::to_string(cursor_)}),
                [this](const RedisAnswer& answer) { on_page(answer); });
}

void FormerKeySearch::on_page(const RedisAnswer& answer) {
    if (answer.reply == nullptr) {
        problem_ = answer.problem;
        pause();
        return;
    }
    if (redis_format::take_reply(router_, shared_, *answer.reply)) {
        cursor_ = 0;
        pause();
        return;
    }

    // The reply has the counter of 0.3 and a page of names, unless the marker names another format.
    const auto parts = elements_of(*answer.reply);
    const auto page = parts.size() == 2 ? read_scan_page(*parts[1]) : std::nullopt;
    if (!page) {
        refuse(redis_format::other_format_problem(router_.names()));
        return;
    }
    if (cursor_ == 0) {
        counter_ = text_of(*parts[0]);
        connection_ = answer.connection;
    } else if (answer.connection != connection_) {
        // The cursor may be from another server, so the SCAN starts again.
        cursor_ = 0;
        scan();
        return;
    }

    // SCAN omits expired keys.
    if (!page->names.empty()) {
        report_live_keys(page->names);
        return;
    }
    problem_ = redis_format::former_keys_problem(router_.names());
    cursor_ = page->cursor;
    if (cursor_ != 0) {
        scan();
        return;
    }

    // The SCAN found no key. The script converts the store unless 0.3 has claimed a key meanwhile.
    router_.ask(redis_format::request(router_.names(), {.expected_counter = counter_}),
                [this](const RedisAnswer& conversion) {
                    if (conversion.reply != nullptr)
                        redis_format::take_reply(router_, shared_, *conversion.reply);
                    pause();
                });
}

void FormerKeySearch::report_live_keys(const std::vector<std::string>& names) {
    const auto longest_millis = std::make_shared<std::int64_t>(0);
    const auto take_life = [longest_millis](std::size_t, const RedisAnswer& life) {
        if (life.reply == nullptr) return false;
        *longest_millis = std::clamp(integer_of(*life.reply).value_or(0), *longest_millis,
                                     millis_of(redis_format::kLifeMax));
        return true;
    };
    const auto report = [this, longest_millis] {
        const std::time_t until = loop_.wall().unix_seconds() + *longest_millis / 1000;
        refuse(fmt::format("{}; the keys live at least until {:%Y-%m-%dT%H:%M:%SZ}",
                           redis_format::former_keys_problem(router_.names()), fmt::gmtime(until)));
    };

    router_.ask_all({.count = names.size(),
                     .make = [names](std::size_t i) { return key_request({"PTTL", names[i]}); },
                     .take = take_life,
                     .done = report});
}

void FormerKeySearch::refuse(const std::string& problem) {
    problem_ = problem;
    if (loop_.now() >= quiet_until_) {
        quiet_until_ = loop_.now() + redis_format::kLogInterval;
        log_warning("store {}: {}", shared_.settings.name, problem_);
    }
    pause();
}

void FormerKeySearch::pause() {
    running_ = false;
    starting_steps_ = 0;
}

}  // namespace outrider::idempotency
