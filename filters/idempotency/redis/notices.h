// Subscribes to the notifications that any sidecar publishes when a key is settled. A subscribed connection
// cannot send other commands, so this class opens its own when the first key is watched. Notifications are
// hints: messages are lost when a connection breaks or the master changes.
#pragma once

#include <memory>
#include <set>

#include "filters/idempotency/redis/link.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

class RedisNotices final : private RedisLink::Listener {
  public:
    RedisNotices(uv::Loop& loop, const config::StoreSettings& settings, RedisMaster& master,
                 RedisErrorLog& error_log, Backend::Listener& listener)
        : loop_(loop), settings_(settings), master_(master), error_log_(error_log), listener_(listener) {}

    void watch(const Digest& key);
    void unwatch(const Digest& key);

  private:
    void send(std::string_view command, std::string_view channel);
    void on_link_up() override;
    void on_channel(std::string_view kind, std::string_view channel) override;

    uv::Loop& loop_;
    const config::StoreSettings& settings_;
    RedisMaster& master_;
    RedisErrorLog& error_log_;
    Backend::Listener& listener_;
    std::unique_ptr<RedisLink> link_;
    std::set<Digest> watched_;
};

}  // namespace outrider::idempotency
