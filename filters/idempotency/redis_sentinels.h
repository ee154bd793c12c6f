// Follows the Sentinels of one store, and publishes the master that they name (sentinel_choice.h).
//
// Each Sentinel has two connections, because a subscribed connection cannot send commands. An announcement
// of a fail-over only causes a question. Announcements can get lost, so each Sentinel is also asked every
// second. Sentinels get no password: the url's is the master's.
#pragma once

#include <memory>
#include <vector>

#include "base/uv/loop.h"
#include "config/settings.h"
#include "filters/idempotency/redis_master.h"
#include "filters/idempotency/sentinel_choice.h"

namespace outrider::idempotency {

class RedisSentinels {
  public:
    // It runs on the thread of `loop`. `settings` and `master` outlive it.
    RedisSentinels(uv::Loop& loop, const config::StoreSettings& settings, RedisMaster& master,
                   Duration ask_every = std::chrono::seconds(1));
    ~RedisSentinels();

  private:
    class Announcements;
    class Sentinel;
    void update(std::size_t index, SentinelState state);

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    RedisMaster& master_;
    const Duration ask_every_;
    MasterChooser chooser_;
    std::vector<SentinelState> states_;  // parallel to the url's hosts
    std::vector<std::unique_ptr<Sentinel>> sentinels_;
};

}  // namespace outrider::idempotency
