// Finds, lists and counts the keys of a Redis store for operators, in small steps.
//
// Requests pay only for the sets of open keys (redis/entries.h), so the rest is found by searching:
//   * An id is looked for under each tag.
//   * A client's key takes a SCAN of its master, and any other listing takes a SCAN of each master.
//     A SCAN can miss the keys of a slot that moves meanwhile.
//   * The count of unknown keys reads all open keys. If that takes many commands, the sidecars share the
//     result, for a time that grows with their number.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "filters/idempotency/redis/router.h"

namespace outrider::idempotency {

// The content of KeyPage::cursor.
struct RedisCursor {
    std::uint64_t part = 0;  // numbers a set or shard
    std::uint64_t scan = 0;
    // Another server would read `scan` differently, so a part starts again on a new connection.
    std::uint64_t connection = 0;
    std::uint64_t layout = 0;  // see RedisRouter::layout()

    std::string text() const;
    static std::optional<RedisCursor> parse(std::string_view text);
};

// A callback may run at once.
class RedisSearch {
  public:
    using Listed = std::function<void(Result<KeyPage>)>;
    using Counted = std::function<void(std::optional<std::uint64_t>)>;

    RedisSearch(uv::Loop& loop, RedisRouter& router) : loop_(loop), router_(router) {}

    void find(const Digest& id, const std::function<void(Result<PeekedKey>)>& done);
    void list(const KeyQuery& query, const Listed& done);
    // The result is unset after a failure. A long count goes on alone, and `done` gets the previous result.
    void count_unknown(Counted done);

  private:
    struct Count {
        std::uint64_t unknown = 0;
        std::uint64_t commands_before = 0;
        unsigned steps = 0;
    };

    void begin_listing(const KeyQuery& query, const Listed& done);
    void scan(const KeyQuery& query, const RedisCursor& from, const Listed& done);
    void read_keys(const KeyQuery& query, const std::vector<RedisKey>& keys, const std::string& cursor,
                   const Listed& done);
    Result<PeekedKey> peeked(const RedisAnswer& answer, const RedisKey& place);
    void count_from(const std::string& cursor);
    void finish_count(std::optional<std::uint64_t> unknown);
    void report_count();

    uv::Loop& loop_;
    RedisRouter& router_;
    // An operator resolves the key that was just found, so the next search begins with this tag.
    std::size_t last_tag_ = 0;
    std::uint64_t open_key_commands_ = 0;
    std::optional<Count> count_;  // while counting
    std::optional<std::uint64_t> last_count_;
    std::vector<Counted> awaiting_count_;
};

}  // namespace outrider::idempotency
