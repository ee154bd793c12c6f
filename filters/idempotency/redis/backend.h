// One worker's commands to a Redis store: each is one transaction (redis/transaction.h).
//
// A transaction may take several round trips, and each has an operation_timeout of its own.
//
// A claim waits for this worker's renewal or report of the same operation. Otherwise a retry could take a key
// that Redis has lost, between the read and the swap that restores the key. If that transaction fails, so
// does the claim.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <vector>

#include "filters/idempotency/redis/router.h"
#include "filters/idempotency/redis/transaction.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

// Runs a transaction. Like RedisRouter::send(), it returns false or calls `done` later. A RedisAnswer
// describes a failure.
using RedisTransactionResult = std::variant<RedisAnswer, RedisTransaction::Outcome>;
bool run_redis_transaction(uv::Loop& loop, RedisRouter& router, RedisTransaction::Input input,
                           std::function<void(RedisTransactionResult)> done);

class RedisBackend final : public Backend, private RedisRouter::Listener {
  public:
    // `shared` must outlive the backend.
    RedisBackend(uv::Loop& loop, RedisShared& shared, Backend::Listener& listener)
        : loop_(loop), shared_(shared), listener_(listener), router_(loop, shared, *this) {}

    bool ready() const override { return up_; }
    bool claim(const Claim& claim, std::function<void(ClaimReply)> done) override;
    bool renew(const Claim& claim, Generation generation, Duration age,
               std::function<void(RenewReply)> done) override;
    bool settle(const Settlement& settlement, std::function<void(SettleReply)> done) override;
    bool overtake(const Digest& person, std::function<void(bool recorded)> done) override;

    // For tests and figures.
    std::uint64_t writes() const { return router_.writes(); }

  private:
    struct HeldClaim {
        Claim claim;
        std::function<void(ClaimReply)> done;
    };
    using HeldClaims = std::vector<HeldClaim>;

    void send_held(const HeldClaims& claims, bool may_claim);
    template <typename Reply>
    bool send_for_owner(RedisTransaction::Input input, std::function<void(Reply)> done);
    void check_format();

    void on_links_changed() override;
    void on_master_up() override;

    uv::Loop& loop_;
    RedisShared& shared_;
    Backend::Listener& listener_;
    bool up_ = false;
    bool tried_ = false;
    bool checking_format_ = false;
    HeldClaims behind_format_check_;
    // Each running transaction of an owner has an element, under its operation.
    std::multimap<Digest, HeldClaims> behind_owners_;
    std::size_t held_ = 0;
    RedisRouter router_;
};

}  // namespace outrider::idempotency
