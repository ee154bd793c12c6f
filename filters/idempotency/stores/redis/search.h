// Finds, lists and counts the keys of a Redis store for operators, in small steps.
//
// Indexes would slow down requests, so Redis keeps only the sets of "open" keys, which are those that are in
// flight, have an unknown outcome or need review (redis/entries.h). Everything else requires a search:
//   * A key's id does not reveal its hash tag, so find() tries each tag.
//   * A listing by the client's key scans one master. A listing of open keys scans their sets, and any other
//     listing scans each master. A SCAN can miss the keys of a slot that moves meanwhile.
//   * A listing by several keys scans once, and reads only the entries that have one of their tags.
//   * Counting the keys with an unknown outcome reads all open keys. If that takes many commands, the result
//     is cached in Redis for all sidecars. The more commands it took, the longer it is cached.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "filters/idempotency/stores/redis/router.h"

namespace outrider::idempotency {

// Says where a listing continues. Its text is KeyPage::cursor.
struct RedisCursor {
    // A listing scans its parts in turn, which are either sets or masters. `scan` is Redis's cursor within
    // the part.
    std::uint64_t part = 0;
    std::uint64_t scan = 0;

    // Another server would read `scan` differently, so a part starts again on a new connection.
    std::uint64_t connection = 0;
    std::uint64_t layout = 0;  // see RedisRouter::layout()

    std::string text() const;

    // Reverses text(). Returns nullopt for a malformed cursor.
    static std::optional<RedisCursor> parse(std::string_view text);
};

// Runs on the router's thread. A callback may run before the function that takes it has returned.
class RedisSearch {
  public:
    using Listed = std::function<void(Result<KeyPage>)>;
    using Counted = std::function<void(std::optional<std::uint64_t>)>;

    RedisSearch(uv::Loop& loop, RedisRouter& router) : loop_(loop), router_(router) {}

    // Looks up one key. A missing key has the phase kAbsent. Fails if the entry is damaged, or if a master
    // that may have the key does not answer.
    void find(const Digest& id, const std::function<void(Result<PeekedKey>)>& done);

    // Reads the next page of a listing, and skips damaged entries. Fails if Redis does not answer, if the
    // cursor is invalid, or if the cluster's masters have changed.
    void list(const KeyQuery& query, const Listed& done);

    // Counts the keys that have an unknown outcome or need review; `done` gets nullopt after a failure. A
    // long count continues in the background, and `done` then gets the previous result.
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
    Result<PeekedKey> decode_peek(const RedisAnswer& answer, const RedisKey& place);
    void count_from(const std::string& cursor);
    void share_count_if_costly();
    void finish_count(std::optional<std::uint64_t> unknown);

    // Passes last_count_ to the waiting callers, even if a new count is still running.
    void report_count();

    uv::Loop& loop_;
    RedisRouter& router_;

    // An operator resolves the key that was just found, so the next search begins with this tag.
    std::size_t last_tag_ = 0;

    // The same for the results of searches for several keys. It is emptied when it is full.
    std::map<Digest, std::size_t> found_tags_;

    // Counts all commands that have read open keys, which measures the cost of a count.
    std::uint64_t open_key_commands_ = 0;

    std::optional<Count> count_;  // while counting
    std::optional<std::uint64_t> last_count_;
    std::vector<Counted> awaiting_count_;
};

}  // namespace outrider::idempotency
