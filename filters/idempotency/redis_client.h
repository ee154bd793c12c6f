// One worker's client of a Redis store: sends commands, reads the replies, and calls the claimants back.
//
// A first request costs one round trip before it is forwarded, and one before the last byte of its response
// is sent. The lease in a Forward is counted from before the claim was sent.
//
// A claim without a reply yields StoreFailed. Redis may have made the claim, so the client releases it once
// Redis is reachable again (redis_reports.h). A route with on_store_error = "forward" has by then sent its
// request unprotected. A duplicate may then execute again, exactly as if the store had been down.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/random.h"
#include "filters/idempotency/redis_link.h"
#include "filters/idempotency/redis_reports.h"
#include "filters/idempotency/redis_scripts.h"
#include "filters/idempotency/redis_waiting.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// State shared by all clients of a store. Any thread may use it.
struct RedisShared {
    explicit RedisShared(const config::StoreSettings& of)
        : settings(of),
          scripts(of.prefix),
          master(of.url),
          error_log(of.name),
          notices_error_log(of.name + ", notices of settled keys") {}

    const config::StoreSettings settings;
    const RedisScripts scripts;
    RedisMaster master;
    RedisErrorLog error_log;
    RedisErrorLog notices_error_log;
    std::atomic<std::uint64_t> waiting{0};
    std::atomic<unsigned> tried{0};  // clients past their first connect
    std::atomic<unsigned> clients{0};
    std::atomic<unsigned> connected{0};  // clients with a ready link
};

class RedisClient final : public StoreClient,
                          private RedisLink::Listener,
                          private RedisWaiting::Listener,
                          private RedisReports::Listener {
  public:
    RedisClient(uv::Loop& loop, std::shared_ptr<RedisShared> shared, const StoreMetrics& metrics);
    ~RedisClient() override;

    void arrive(Claimant& claimant, const KeyedRequest& request, const IdempotencyPolicy& policy,
                Instant arrived) override;
    void leave(Claimant& claimant) override;
    void settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report) override;
    void close() override;

    // For tests and figures.
    bool ready() const { return parts_ != nullptr && parts_->link.ready(); }
    std::uint64_t writes() const { return parts_ != nullptr ? parts_->link.writes() : 0; }

  private:
    class Call;
    struct Parts {
        Parts(RedisClient& client, uv::Loop& loop, RedisShared& shared, const StoreMetrics& metrics);
        RedisLink link;
        RedisReports reports;
        RedisWaiting waiting;
    };

    bool send(const PendingClaimRef& pending, ScriptBy by, Instant since, bool for_queue);
    void handle_reply(Call& call, const redisReply& reply);
    void claimed(Call& call, const Claimed& claim, const ArriveReply& reply);
    void in_flight(const PendingClaimRef& pending, const InFlight& found);
    void failed(Call& call, const ClaimResult& result);
    void later(std::function<void()> task);

    void on_link_up() override;
    void on_link_down() override { --shared_->connected; }
    void on_link_tried() override { ++shared_->tried; }
    bool resend(const PendingClaimRef& pending) override;
    void deliver(PendingClaim& pending, const ClaimResult& result) override;
    void on_key_settled(const Digest& key) override { parts_->waiting.settled(key); }

    uv::Loop& loop_;
    std::shared_ptr<RedisShared> shared_;
    StoreMetrics metrics_;
    Random random_;
    std::string command_;
    std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);  // checked by posted tasks
    std::unordered_set<PendingClaimRef> pending_claims_;          // awaiting a result
    std::unique_ptr<Parts> parts_;                                // null: closed
};

}  // namespace outrider::idempotency
