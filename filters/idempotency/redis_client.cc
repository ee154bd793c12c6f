#include "filters/idempotency/redis_client.h"

#include "base/uv/acceptor.h"

namespace outrider::idempotency {

using namespace std::chrono_literals;

namespace {
// A full Redis does not say when it will have room.
constexpr Duration kFullRetryAfter = 1s;
}  // namespace

// One call of the arrive script in flight.
class RedisClient::Call final : public RedisCall {
  public:
    Call(RedisClient& client, PendingClaimRef pending_, OwnerToken token_, Instant sent_, Instant since_,
         ScriptBy by_, bool for_queue_)
        : pending(std::move(pending_)),
          token(token_),
          sent(sent_),
          since(since_),
          by(by_),
          for_queue(for_queue_),
          client_(client) {}

    void on_reply(std::unique_ptr<RedisCall>, const redisReply& reply) override {
        client_.handle_reply(*this, reply);
    }
    void on_timeout() override {
        overdue = true;
        client_.failed(*this, StoreFailed{});
    }
    void on_lost(std::unique_ptr<RedisCall>) override {
        if (!overdue) client_.failed(*this, StoreFailed{});
        client_.parts_->reports.release_unused(pending->request.key, {token, {}}, lease_end());
    }
    Instant lease_end() const { return sent + pending->policy.lease; }

    const PendingClaimRef pending;
    const OwnerToken token;
    const Instant sent;
    const Instant since;  // before any NOSCRIPT resend
    const ScriptBy by;
    const bool for_queue;  // polls for a WaitQueue
    bool overdue = false;

  private:
    RedisClient& client_;
};

RedisClient::Parts::Parts(RedisClient& client, uv::Loop& loop, RedisShared& shared,
                          const StoreMetrics& metrics)
    : link(loop, shared.settings, shared.master, shared.error_log, client, RedisLink::Use::kCommands),
      reports(loop, shared.settings, shared.scripts, link, metrics, client),
      waiting(loop, shared.settings, shared.scripts, shared.master, shared.notices_error_log, shared.waiting,
              client) {}

RedisClient::RedisClient(uv::Loop& loop, std::shared_ptr<RedisShared> shared, const StoreMetrics& metrics)
    : loop_(loop), shared_(std::move(shared)), metrics_(metrics), random_(uv::random_seed()) {
    parts_ = std::make_unique<Parts>(*this, loop, *shared_, metrics);
    ++shared_->clients;
}

RedisClient::~RedisClient() {
    close();
}

void RedisClient::close() {
    if (parts_ == nullptr) return;
    *alive_ = false;
    pending_claims_.clear();
    --shared_->clients;
    if (ready()) --shared_->connected;
    parts_.reset();
}

void RedisClient::on_link_up() {
    ++shared_->connected;
    parts_->reports.resume();
}

// Claims
// ---------------------------------------------------------------------------------------------------------

void RedisClient::arrive(Claimant& claimant, const KeyedRequest& request, const IdempotencyPolicy& policy,
                         Instant arrived) {
    if (parts_ == nullptr) return;
    const auto pending = std::make_shared<PendingClaim>(
        PendingClaim{&claimant, request, policy, arrived, false, false, {}, {}});
    claimant.store_slot = pending.get();
    pending_claims_.insert(pending);
    if (send(pending, ScriptBy::kSha, loop_.now(), false)) return;
    later([this, pending] { deliver(*pending, StoreFailed{}); });
}

bool RedisClient::send(const PendingClaimRef& pending, ScriptBy by, Instant since, bool for_queue) {
    const OwnerToken token{random_.next()};
    const bool reexecute = pending->policy.on_unknown == OnUnknown::kReexecute;
    shared_->scripts.arrive(
        command_, {pending->request, token, pending->policy.lease, pending->policy.window, reexecute}, by);
    std::unique_ptr<RedisCall> call =
        std::make_unique<Call>(*this, pending, token, loop_.now(), since, by, for_queue);
    return parts_->link.submit(call, command_);
}

bool RedisClient::resend(const PendingClaimRef& pending) {
    return send(pending, ScriptBy::kSha, loop_.now(), true);
}

// Replies
// ---------------------------------------------------------------------------------------------------------

void RedisClient::handle_reply(Call& call, const redisReply& reply) {
    const PendingClaimRef pending = call.pending;
    const ArriveReply parsed = read_arrive(reply);
    if (const auto* failure = std::get_if<RedisFailure>(&parsed)) {
        const bool again =
            failure->kind == RedisError::kNoScript && call.by == ScriptBy::kSha && !call.overdue;
        if (again && pending->claimant != nullptr &&
            send(pending, ScriptBy::kText, call.since, call.for_queue))
            return;
        ClaimResult result = StoreFailed{};
        if (failure->kind == RedisError::kMemoryFull) result = StoreFull{loop_.now() + kFullRetryAfter};
        if (!call.overdue) failed(call, result);
        if (parts_ != nullptr) parts_->link.on_error(failure->kind, failure->error);
        return;
    }
    if (!call.overdue && metrics_.seconds != nullptr) metrics_.seconds->observe(loop_.now() - call.since);
    if (const auto* claim = std::get_if<Claimed>(&parsed)) {
        claimed(call, *claim, parsed);
    } else if (call.overdue) {
        // The timeout was already reported.
    } else if (call.for_queue) {
        parts_->waiting.handle_reply(pending, parsed);
    } else if (const auto* found = std::get_if<InFlight>(&parsed)) {
        in_flight(pending, *found);
    } else if (const auto result = shared_result(parsed, loop_.now())) {
        deliver(*pending, *result);
    } else {
        deliver(*pending, Mismatch{});
    }
}

void RedisClient::claimed(Call& call, const Claimed& claim, const ArriveReply& reply) {
    const PendingClaimRef& pending = call.pending;
    const Owner owner{call.token, claim.generation};
    const bool usable = !call.overdue && pending->claimant != nullptr && loop_.now() < call.lease_end();
    if (!usable) {
        parts_->reports.release_unused(pending->request.key, owner, call.lease_end());
        if (!call.overdue) failed(call, StoreFailed{});
        return;
    }
    parts_->waiting.remove(*pending);
    deliver(*pending, Forward{owner, call.lease_end(), claim.reexecution});
    if (call.for_queue && parts_ != nullptr) parts_->waiting.handle_reply(pending, reply);
}

void RedisClient::in_flight(const PendingClaimRef& pending, const InFlight& found) {
    const IdempotencyPolicy& policy = pending->policy;
    if (policy.in_flight == InFlightPolicy::kConflict || pending->abandoned) {
        deliver(*pending, Conflict{ConflictReason::kInFlight, 0});
        return;
    }
    if (loop_.now() >= pending->wait_end()) {
        deliver(*pending, Conflict{ConflictReason::kWaitedTooLong, 0});
        return;
    }
    if (!parts_->waiting.park(pending, found)) deliver(*pending, Conflict{ConflictReason::kInFlight, 0});
}

// Handles a failed call. After a failed poll the queue keeps waiting, even if the polling request has left.
void RedisClient::failed(Call& call, const ClaimResult& result) {
    if (call.for_queue) {
        parts_->waiting.failed(*call.pending);
    } else {
        deliver(*call.pending, result);
    }
}

void RedisClient::deliver(PendingClaim& pending, const ClaimResult& result) {
    Claimant* const claimant = std::exchange(pending.claimant, nullptr);
    if (claimant == nullptr) return;
    const bool failed =
        std::holds_alternative<StoreFailed>(result) || std::holds_alternative<StoreFull>(result);
    if (failed && metrics_.errors != nullptr) metrics_.errors->add();
    claimant->store_slot = nullptr;
    claimant->waited = pending.waited;
    pending_claims_.erase(std::shared_ptr<PendingClaim>(std::shared_ptr<void>(), &pending));
    claimant->on_claim_result(result);
}

// Owners and clients
// ---------------------------------------------------------------------------------------------------------

void RedisClient::leave(Claimant& claimant) {
    auto* const slot = static_cast<PendingClaim*>(claimant.store_slot);
    if (slot == nullptr || parts_ == nullptr) return;
    slot->abandoned = true;
    if (!slot->waiter) return;  // a reply is already pending
    const auto found = pending_claims_.find(std::shared_ptr<PendingClaim>(std::shared_ptr<void>(), slot));
    if (found == pending_claims_.end()) return;
    parts_->waiting.remove(*slot);
    later([this, pending = *found] { deliver(*pending, Conflict{ConflictReason::kInFlight, 0}); });
}

void RedisClient::settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report) {
    if (parts_ != nullptr) parts_->reports.settle(claimant, key, owner, std::move(report));
}

void RedisClient::later(std::function<void()> task) {
    loop_.post([alive = alive_, task = std::move(task)] {
        if (*alive) task();
    });
}

}  // namespace outrider::idempotency
