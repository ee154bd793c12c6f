// Hears when a key is settled, by whichever sidecar: a connection of its own, since one that subscribes can ask nothing else. Made
// when the first key is watched. What is told is a hint: messages get lost when a connection breaks or a master changes.
#pragma once

#include <memory>
#include <set>

#include "filters/idempotency/redis_link.h"
#include "filters/idempotency/redis_scripts.h"

namespace outrider::idempotency {

class RedisNotices final : private RedisLink::Listener {
  public:
    class Listener {
      public:
        // From now on on_told() comes for the key; what happened before may have been missed. Again after a reconnect.
        virtual void on_watched(const Digest& key) = 0;
        virtual void on_told(const Digest& key) = 0;

      protected:
        ~Listener() = default;
    };

    RedisNotices(uv::Loop& loop, const config::StoreSettings& settings, const RedisScripts& scripts,
                 RedisMaster& master, RedisReport& report, Listener& owner)
        : loop_(loop),
          settings_(settings),
          scripts_(scripts),
          master_(master),
          report_(report),
          owner_(owner) {}

    void watch(const Digest& key);
    void unwatch(const Digest& key);

  private:
    void send(std::string_view command, std::string_view channel);
    void on_link_up() override;
    void on_channel(std::string_view kind, std::string_view channel) override;

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    const RedisScripts& scripts_;
    RedisMaster& master_;
    RedisReport& report_;
    Listener& owner_;
    std::unique_ptr<RedisLink> link_;
    std::set<Digest> watched_;
};

}  // namespace outrider::idempotency
