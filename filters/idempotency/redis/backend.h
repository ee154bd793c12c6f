// One worker's commands to a Redis store: each is one script (redis/scripts.h) over the worker's link.
//
// A script that Redis has forgotten is sent once more, as text, with an operation_timeout of its own.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "filters/idempotency/redis/link.h"
#include "filters/idempotency/redis/notices.h"
#include "filters/idempotency/shared/backend.h"
#include "filters/idempotency/shared/counts.h"

namespace outrider::idempotency {

// State shared by all clients of a store. Any thread may use it.
struct RedisShared : SharedCounts {
    explicit RedisShared(const config::StoreSettings& of)
        : settings(of),
          master(of.url),
          error_log(of.name),
          notices_error_log(of.name + ", notices of settled keys") {}

    const config::StoreSettings settings;
    RedisMaster master;
    RedisErrorLog error_log;
    RedisErrorLog notices_error_log;
};

class RedisBackend final : public Backend, private RedisLink::Listener {
  public:
    // `shared` must outlive the backend.
    RedisBackend(uv::Loop& loop, RedisShared& shared, Backend::Listener& listener);

    bool ready() const override { return link_.ready(); }
    bool claim(const Claim& claim, std::function<void(ClaimReply)> done) override;
    bool renew(const Claim& claim, Generation generation, Duration age,
               std::function<void(RenewReply)> done) override;
    bool settle(const Settlement& settlement, std::function<void(SettleReply)> done) override;

    bool notifies() const override { return true; }
    void watch(const Digest& key) override { notices_.watch(key); }
    void unwatch(const Digest& key) override { notices_.unwatch(key); }

    // For tests and figures.
    std::uint64_t writes() const { return link_.writes(); }

  private:
    template <typename Reply>
    class Call;

    void on_link_up() override { listener_.on_backend_up(); }
    void on_link_down() override { listener_.on_backend_down(); }
    void on_link_tried() override { listener_.on_backend_tried(); }

    Backend::Listener& listener_;
    std::string command_;
    RedisLink link_;
    RedisNotices notices_;
};

}  // namespace outrider::idempotency
