// Shares a store's choice of master between the thread that polls the Sentinels and all links to Redis.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <vector>

#include "base/uv/loop.h"
#include "filters/idempotency/sentinel_choice.h"

namespace outrider::idempotency {

// Any thread may use it.
class RedisMaster {
  public:
    // While it exists, `changed` is called on the thread of `loop` after each change. It is made and
    // destroyed on that thread.
    class Subscription {
      public:
        Subscription(RedisMaster& master, uv::Loop& loop, std::function<void()> changed);
        ~Subscription();
        Subscription(const Subscription&) = delete;
        Subscription& operator=(const Subscription&) = delete;

      private:
        friend RedisMaster;
        RedisMaster& master_;
        uv::Loop& loop_;
        const std::shared_ptr<std::function<void()>> changed_;
    };

    // Without Sentinels the url's host is the master, and never changes.
    explicit RedisMaster(const config::RedisUrl& url);

    MasterChoice get() const;
    void set(MasterChoice choice);

  private:
    mutable std::mutex mutex_;
    MasterChoice choice_;
    std::vector<const Subscription*> subscriptions_;
};

}  // namespace outrider::idempotency
