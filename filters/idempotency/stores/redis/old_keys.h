// Makes the "old keys" of a Redis store hold their UUIDs (rules/rules.h). These are the keys that 1.0.0-rc.1
// or an earlier release has stored, before or during an upgrade. An old key is one whose label has no digest
// of its request's headers (RequestName::headers).
//
// An old key has no entry for its UUID, and that entry's name cannot be computed from the key. So a "pass"
// lists all keys in small steps, and adds each old key with a UUID to an entry that is named after its label
// (RedisNames::old_keys()). Claims check that entry too.
//
// Only one sidecar at a time runs a pass. It holds the entry RedisNames::indexing() meanwhile, and during the
// pause that follows. Two passes at once would only waste time.
//
// Sidecars of an earlier release may still be running, so passes repeat until none has found a further old
// key for kQuietTime. The marker's field `uuids` (redis/format.h) is "indexed" from then on, and in a store
// that this release has set up. Before then, it is missing, or has the time at which a pass last found a key,
// in seconds since 1970.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "base/member_timer.h"
#include "filters/idempotency/stores/redis/search.h"

namespace outrider::idempotency {

// Returns the request that adds a key to its entry of RedisNames::old_keys(), or nullopt if the key is not an
// old key with a UUID.
std::optional<RedisRequest> add_old_key_request(const RedisNames& names, const KeyView& key, WallTime now);

// Runs on the router's thread.
class RedisOldKeys {
  public:
    static constexpr std::chrono::seconds kQuietTime = std::chrono::hours(24);

    // All arguments must outlive this object, and the router must make no callback after its end.
    RedisOldKeys(uv::Loop& loop, RedisRouter& router, RedisSearch& search, const RedisShared& shared)
        : loop_(loop), router_(router), search_(search), shared_(shared) {}

    // Starts the passes if the store needs them. Only the first call has an effect.
    void start();

  private:
    struct Pass {
        Instant began{};

        // This is the time in the marker, if it had one when the pass began.
        std::optional<std::uint64_t> last_found_at{};

        std::string cursor{};
        std::uint64_t added = 0;
        bool failed = false;
    };

    void read_marker();
    void begin_pass(std::optional<std::uint64_t> last_found_at);
    void read_page();
    void add_keys(const KeyPage& page);
    void end_pass();

    // Keeps other sidecars from starting a pass for `time`.
    void hold_lock(Duration time);

    // Sends a command whose failure a later pass makes up for.
    void write(RedisRequest request);

    uv::Loop& loop_;
    RedisRouter& router_;
    RedisSearch& search_;
    const RedisShared& shared_;
    bool started_ = false;
    Pass pass_;
    MemberTimer<&RedisOldKeys::read_marker> pass_timer_{*this};
    MemberTimer<&RedisOldKeys::read_page> step_timer_{*this};
};

}  // namespace outrider::idempotency
