// Keeps this version and others from sharing a store, where each would execute the other's retries again.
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
// A sidecar must be able to start while the marker's master is down. So a few tags have an entry "converted",
// which counts only until the process has reached that master.
#pragma once

#include <atomic>
#include <functional>
#include <string>
#include <vector>

#include "filters/idempotency/redis/router.h"

namespace outrider::idempotency {

// Updates RedisShared::converted, and converts a store that 0.3 has not used. `done` runs later.
void check_redis_format(RedisRouter& router, RedisShared& shared, const std::function<void()>& done);

// Searches for live keys of 0.3, and converts the store when none is left.
class FormerKeySearch {
  public:
    FormerKeySearch(uv::Loop& loop, RedisRouter& router, RedisShared& shared)
        : loop_(loop), router_(router), shared_(shared) {}

    // Goes on until the next live key, because sidecars of 0.3 may still depend on this Redis.
    void resume();
    // Says why the store takes no key. The text is empty if its format is no obstacle.
    std::string problem() const { return shared_.converted ? std::string() : problem_; }
    // True while a starting sidecar should wait for the search. Any thread may call it.
    bool delays_start() const { return starting_steps_ != 0; }

  private:
    void scan();
    void on_page(const RedisAnswer& answer);
    void report_live_keys(const std::vector<std::string>& names);
    void pause();
    void refuse(const std::string& problem);

    uv::Loop& loop_;
    RedisRouter& router_;
    RedisShared& shared_;
    bool running_ = false;
    std::uint64_t cursor_ = 0;
    std::uint64_t connection_ = 0;  // on which the SCAN began
    std::string counter_;           // when the SCAN began
    std::string problem_;
    Instant quiet_until_{};
    // A starting sidecar waits for the search among about 100,000 names, and then serves its other routes.
    std::atomic<unsigned> starting_steps_ = 100;
};

}  // namespace outrider::idempotency
