// Keeps two versions of outrider with different formats from sharing a Redis store. Neither would see the
// other's keys, so each would execute the other's retries again. A store is "converted" once it has this
// version's marker.
//
// P is the store's prefix; on a sharded server it is with_hash_tag() of that prefix, as in version 0.3.
//   Pgeneration     the marker: a hash whose field `format` is 3. Before each claim 0.3 reads this name as a
//                   string, and so claims nothing once the hash exists
//   Pv2:generation  the counter that each claim of 0.3 increments
//   Pv2:ID          a key of 0.3, which Redis deletes at the end of its window
//
// This version claims only in a store with the marker. The marker is written if the counter is absent, or has
// not changed during a whole SCAN that found no key of 0.3. Until then nothing is written. Redis may lose the
// marker, so it is checked after each reconnect and with each status.
//
// A sidecar must be able to start while the marker's master is down. So a cluster has copies of the marker
// under a few tags, in entries named "converted".
// A process trusts a copy only until it has read the marker itself.
#pragma once

#include <atomic>
#include <functional>
#include <string>
#include <vector>

#include "filters/idempotency/redis/router.h"

namespace outrider::idempotency {

// Reads the marker, and updates RedisShared::converted. Writes the marker if version 0.3 has not used the
// store. `done` runs later, also after a failure. `shared` must outlive the router.
void check_redis_format(RedisRouter& router, RedisShared& shared, const std::function<void()>& done);

// Searches for live keys of version 0.3, and converts the store when none is left. The search runs on the
// main thread.
class FormerKeySearch {
  public:
    FormerKeySearch(uv::Loop& loop, RedisRouter& router, RedisShared& shared)
        : loop_(loop), router_(router), shared_(shared) {}

    // Starts or continues the search, unless it is running. The search pauses after a failure and at the
    // first live key, because sidecars of 0.3 may still depend on this Redis.
    void resume();

    // Returns why the store accepts no key, or an empty string if its format is no obstacle.
    std::string problem() const { return shared_.converted ? std::string() : problem_; }

    // Returns true while a starting sidecar should wait for the search. Any thread may call it.
    bool delays_start() const { return starting_steps_ != 0; }

  private:
    void scan();
    void on_page(const RedisAnswer& answer);
    void report_live_keys(const std::vector<std::string>& names);
    void pause();

    // Makes `problem` the reason why the store accepts no key, logs it now and then, and pauses the search.
    void refuse(const std::string& problem);

    uv::Loop& loop_;
    RedisRouter& router_;
    RedisShared& shared_;
    bool running_ = false;
    std::uint64_t cursor_ = 0;

    // These are the connection's id and the value of the counter of 0.3 when the SCAN began.
    std::uint64_t connection_ = 0;
    std::string counter_;
    std::string problem_;
    Instant quiet_until_{};

    // Counts down the pages for which a starting sidecar waits. After about 100,000 names, the sidecar serves
    // its other routes.
    std::atomic<unsigned> starting_steps_ = 100;
};

}  // namespace outrider::idempotency
