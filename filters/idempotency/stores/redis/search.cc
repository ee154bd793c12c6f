#include "filters/idempotency/stores/redis/search.h"

#include <algorithm>
#include <memory>
#include <set>
#include <utility>

#include <fmt/format.h>

#include "base/bytes.h"

namespace outrider::idempotency {
namespace {
namespace redis_search {

constexpr std::size_t kSetsPerStep = 128;
constexpr std::size_t kKeysPerStep = 2000;
constexpr std::size_t kFoundTagsMax = 10'000;
// These are the COUNT arguments of SCAN. With either value, a step takes Redis a few milliseconds. A search
// for one idempotency key can use the larger value, because few names match, and only the matching entries
// are read.
constexpr std::string_view kScanCount = "200";
constexpr std::string_view kScanCountForKey = "5000";

// The keys with an unknown outcome are counted in steps. If a count takes more than this many steps, the
// waiting callers get the result of the previous count instead.
constexpr unsigned kAwaitedCountSteps = 40;
// A count that took more commands than this is cached in Redis.
constexpr std::uint64_t kUnsharedCommandsMax = 200;
// A cached count expires after this many milliseconds for each command that the counting took. A costly count
// is therefore repeated less often, so that counting uses less than 1% of Redis's time.
constexpr std::uint64_t kSharedMillisPerCommand = 2;
constexpr std::uint64_t kSharedMillisMax = 300'000;

bool uses_open_sets(const KeyQuery& query) {
    return !query.key && (query.phase == KeyPhase::kUnknown || query.phase == KeyPhase::kInFlight);
}

// Returns the different tags of KeyQuery::any_key, sorted.
std::vector<std::size_t> wanted_tags(const KeyQuery& query) {
    std::set<std::size_t> tags;
    for (const std::string& key : query.any_key)
        tags.insert(redis_tag(key));
    return {tags.begin(), tags.end()};
}

// Returns how many sets a listing of open keys scans. In a cluster, each tag has its own.
std::size_t sets_to_scan(const RedisNames& names, const std::vector<std::size_t>& tags) {
    return tags.empty() ? names.open_sets() : std::min(names.open_sets(), tags.size());
}

bool matches(const KeyQuery& query, const PeekedKey& key) {
    const KeyPhase phase = key.view.phase;
    const bool is_in_phase = query.phase.value_or(phase) == phase ||
                             (query.phase == KeyPhase::kUnknown && key.view.needs_review());
    const auto is_key = [&](const std::string& text) { return key.state.label.has_key(text); };
    return phase != KeyPhase::kAbsent && is_in_phase && (!query.key || is_key(*query.key)) &&
           (query.any_key.empty() || std::ranges::any_of(query.any_key, is_key));
}

Error failure_of(const RedisAnswer& answer) {
    return Error{answer.reply == nullptr ? answer.problem : "Redis sent " + std::string(kRedisNotUnderstood)};
}

RedisRequest scan_request(const RedisRouter& router, const KeyQuery& query,
                          const std::vector<std::size_t>& tags, const RedisCursor& at) {
    const RedisNames names = router.names();
    const std::string cursor = std::to_string(at.scan);
    const std::string_view count = tags.empty() ? kScanCount : kScanCountForKey;
    if (uses_open_sets(query))
        return key_request(
            {"SSCAN", names.open_set(tags.empty() ? at.part : tags[at.part]), cursor, "COUNT", count});
    if (!query.key) {
        return {.command = redis_command({"SCAN", cursor, "MATCH", names.key_pattern({}), "COUNT", count}),
                .slot = router.shards()[at.part]};
    }
    const std::size_t tag = redis_tag(*query.key);
    return {.command =
                redis_command({"SCAN", cursor, "MATCH", names.key_pattern(tag), "COUNT", kScanCountForKey}),
            .slot = hash_slot(names.open_set(tag))};
}

struct Scanned {
    Result<RedisScanPage> page = RedisScanPage{};
    std::uint64_t connection = 0;
};

// Returns the keys in `pages`, and advances `cursor` past them. A listing scans a sequence of "parts", which
// are either Redis sets or masters. `pages` holds one page from each of several consecutive parts. If a part
// has further pages, the function stops after that part, so that the next step can continue there.
Result<std::vector<RedisKey>> take_pages(const RedisNames& names, const std::vector<Scanned>& pages,
                                         RedisCursor& cursor) {
    std::vector<RedisKey> keys;
    for (const auto& [page, connection] : pages) {
        if (!page) return page.error();
        if (cursor.scan != 0 && cursor.connection != connection) {
            cursor.scan = 0;
            break;
        }
        for (const std::string& name : page->names) {
            if (const auto key = names.parse_key(name)) keys.push_back(*key);
        }
        cursor.scan = page->cursor;
        cursor.connection = connection;
        if (cursor.scan != 0) break;
        ++cursor.part;
        if (keys.size() >= kKeysPerStep) break;
    }
    return keys;
}

}  // namespace redis_search
}  // namespace

std::string RedisCursor::text() const {
    return fmt::format("{}-{}-{}-{}", part, scan, connection, layout);
}

std::optional<RedisCursor> RedisCursor::parse(std::string_view text) {
    RedisCursor cursor;
    for (std::uint64_t* member : {&cursor.part, &cursor.scan, &cursor.connection, &cursor.layout}) {
        const std::string_view digits = text.substr(0, text.find('-'));
        const auto number = parse_redis_cursor(digits);
        if (!number) return std::nullopt;
        *member = *number;
        text.remove_prefix(std::min(text.size(), digits.size() + 1));
    }
    return cursor;
}

Result<PeekedKey> RedisSearch::decode_peek(const RedisAnswer& answer, const RedisKey& place) {
    if (answer.reply == nullptr) return Error{answer.problem};
    auto key = read_peek(*answer.reply, place.id, loop_.wall());
    if (!key) {
        return Error{.message = "the entry " + router_.names().key(place) +
                                " is damaged or has no expiry; delete it to release its key",
                     .code = Error::Code::kDamaged};
    }
    return std::move(*key);
}

// A master that is down causes an error only if no other master has the key.
void RedisSearch::find(const Digest& id, const std::function<void(Result<PeekedKey>)>& done) {
    struct Probes {
        std::optional<RedisKey> found;
        Result<PeekedKey> result_if_not_found = PeekedKey{};
    };
    const auto probes = std::make_shared<Probes>();
    if (const auto known = found_tags_.find(id); known != found_tags_.end()) last_tag_ = known->second;
    const auto key_at = [id, first = last_tag_](std::size_t i) {
        return RedisKey{.tag = (first + i) % kRedisTags, .id = id};
    };

    const auto probe = [this, key_at](std::size_t i) {
        return key_request({"EXISTS", router_.names().key(key_at(i))});
    };
    const auto take = [probes, key_at](std::size_t i, const RedisAnswer& answer) {
        if (answer.reply == nullptr) {
            probes->result_if_not_found = Error{answer.problem};
        } else if (integer_of(*answer.reply) == 1) {
            probes->found = key_at(i);
        }
        return !probes->found;
    };
    const auto read = [this, probes, done] {
        if (!probes->found) {
            done(probes->result_if_not_found);
            return;
        }
        last_tag_ = probes->found->tag;
        router_.ask(
            peek_request(router_.names(), *probes->found),
            [this, probes, done](const RedisAnswer& answer) { done(decode_peek(answer, *probes->found)); });
    };

    router_.ask_all({.count = kRedisTags, .make = probe, .take = take, .done = read});
}

// ---- Listings ---------------------------------------------------------------------------------------------

void RedisSearch::list(const KeyQuery& query, const Listed& done) {
    if (query.cursor.empty()) {
        begin_listing(query, done);
        return;
    }
    const auto from = RedisCursor::parse(query.cursor);
    if (!from) {
        done(Error{"the cursor is invalid; start the listing again"});
        return;
    }
    scan(query, *from, done);
}

// Redis does not redirect a SCAN that goes to the wrong master, so the masters are looked up first.
void RedisSearch::begin_listing(const KeyQuery& query, const Listed& done) {
    if (!query.key) {
        router_.refresh([this, query, done] { scan(query, {}, done); });
        return;
    }

    // The script's result is not needed. Running it makes the router follow any redirects, and wait until a
    // migrating slot is on one master again.
    last_tag_ = redis_tag(*query.key);
    router_.ask(peek_request(router_.names(), {.tag = last_tag_, .id = {}}),
                [this, query, done](const RedisAnswer& answer) {
                    if (answer.reply == nullptr) {
                        done(Error{answer.problem});
                        return;
                    }
                    scan(query, {}, done);
                });
}

void RedisSearch::scan(const KeyQuery& query, const RedisCursor& from, const Listed& done) {
    const bool scans_sets = redis_search::uses_open_sets(query);
    const std::size_t shards = query.key ? 1 : router_.shards().size();
    const std::vector<std::size_t> tags = redis_search::wanted_tags(query);
    const std::size_t parts = scans_sets ? redis_search::sets_to_scan(router_.names(), tags) : shards;
    const std::uint64_t layout = scans_sets || query.key ? 0 : router_.layout();
    if (from.part >= parts || (!query.cursor.empty() && from.layout != layout)) {
        done(Error{"the cluster has changed; start the listing again"});
        return;
    }

    const std::size_t count =
        scans_sets ? std::min<std::size_t>(redis_search::kSetsPerStep, parts - from.part) : 1;
    const auto pages = std::make_shared<std::vector<redis_search::Scanned>>(count);
    const auto make = [this, query, tags, from](std::size_t i) {
        return redis_search::scan_request(router_, query, tags,
                                          i == 0 ? from : RedisCursor{.part = from.part + i});
    };
    const auto take = [pages](std::size_t i, const RedisAnswer& answer) {
        auto page = answer.reply != nullptr ? read_scan_page(*answer.reply) : std::nullopt;
        if (page) {
            (*pages)[i] = {.page = std::move(*page), .connection = answer.connection};
        } else {
            (*pages)[i].page = redis_search::failure_of(answer);
        }
        return true;
    };
    const auto read = [=, this] {
        RedisCursor next = from;
        next.layout = layout;
        auto keys = redis_search::take_pages(router_.names(), *pages, next);
        if (!keys) {
            done(keys.error());
            return;
        }
        if (!tags.empty())
            std::erase_if(*keys,
                          [&](const RedisKey& key) { return !std::ranges::binary_search(tags, key.tag); });
        if (scans_sets) open_key_commands_ += count + keys->size();
        read_keys(query, *keys, next.part == parts ? std::string() : next.text(), done);
    };

    router_.ask_all({.count = count, .make = make, .take = take, .done = read});
}

void RedisSearch::read_keys(const KeyQuery& query, const std::vector<RedisKey>& keys,
                            const std::string& cursor, const Listed& done) {
    const auto result = std::make_shared<Result<KeyPage>>(KeyPage{.keys = {}, .cursor = cursor});
    const auto take = [this, query, keys, result](std::size_t i, const RedisAnswer& answer) {
        Result<PeekedKey> key = decode_peek(answer, keys[i]);
        // One damaged entry must not hide all the other keys.
        if (!key && key.error().code == Error::Code::kDamaged) {
            router_.report(hash_slot(router_.names().key(keys[i])), key.error());
            return true;
        }
        if (!key) *result = key.error();
        if (!result->ok()) return false;
        if (!redis_search::matches(query, *key)) return true;
        if (found_tags_.size() == redis_search::kFoundTagsMax) found_tags_.clear();
        if (!query.any_key.empty()) found_tags_[keys[i].id] = keys[i].tag;
        result->value().keys.push_back(std::move(key->view));
        return true;
    };

    router_.ask_all({.count = keys.size(),
                     .make = [this, keys](std::size_t i) { return peek_request(router_.names(), keys[i]); },
                     .take = take,
                     .done = [result, done] { done(std::move(*result)); }});
}

// ---- The count of unknown outcomes ------------------------------------------------------------------------

void RedisSearch::count_unknown(Counted done) {
    awaiting_count_.push_back(std::move(done));
    if (count_) return;

    count_ = Count{.commands_before = open_key_commands_};
    router_.ask(key_request({"GET", router_.names().unknown_count()}), [this](const RedisAnswer& answer) {
        if (answer.reply == nullptr) {
            finish_count(std::nullopt);
            return;
        }
        const auto shared = parse_decimal(text_of(*answer.reply));
        if (shared) {
            finish_count(shared);
            return;
        }
        count_from(RedisCursor{}.text());
    });
}

void RedisSearch::count_from(const std::string& cursor) {
    list({.phase = KeyPhase::kUnknown, .key = {}, .cursor = cursor}, [this](const Result<KeyPage>& page) {
        if (!page) {
            finish_count(std::nullopt);
            return;
        }

        count_->unknown += page->keys.size();
        ++count_->steps;
        if (count_->steps > redis_search::kAwaitedCountSteps) report_count();
        if (!page->cursor.empty()) {
            count_from(page->cursor);
            return;
        }

        share_count_if_costly();
        finish_count(count_->unknown);
    });
}

void RedisSearch::share_count_if_costly() {
    const std::uint64_t commands = open_key_commands_ - count_->commands_before;
    if (commands <= redis_search::kUnsharedCommandsMax) return;

    const std::uint64_t millis =
        std::min(commands * redis_search::kSharedMillisPerCommand, redis_search::kSharedMillisMax);
    RedisRequest share = key_request({"SET", router_.names().unknown_count(), std::to_string(count_->unknown),
                                      "PX", std::to_string(millis)});
    share.may_be_refused = true;
    router_.send(std::move(share), [](const RedisAnswer&) {});
}

void RedisSearch::finish_count(std::optional<std::uint64_t> unknown) {
    count_.reset();
    last_count_ = unknown;
    report_count();
}

void RedisSearch::report_count() {
    for (const Counted& done : std::exchange(awaiting_count_, {}))
        done(last_count_);
}

}  // namespace outrider::idempotency
