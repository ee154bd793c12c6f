// One worker's duplicates that wait until a key is settled, in one queue per key. A queue belongs to the key
// in flight, whose credentials may differ from a waiter's.
//
// The first waiter polls for the whole queue, and its result also applies to the others. A claim is the
// exception: the first waiter becomes the owner, and the others keep waiting. A queue polls
//   * when this worker has settled the key;
//   * when the awaited lease has expired;
//   * periodically, with jitter: after 20 ms, later every 250 ms.
//
// While the server is unreachable, waiters keep waiting. A waiter that times out meanwhile gets StoreFailed.
// The waiters for a person's key get that result after one failed poll, because they may then pass.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>

#include "base/random.h"
#include "filters/idempotency/rules/waiting.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

// A claim that has no result yet. Claimant::store_slot points to it.
struct PendingClaim {
    Claimant* claimant = nullptr;  // null once delivered
    KeyedRequest request;
    IdempotencyPolicy policy;
    Instant arrived{};
    bool abandoned = false;
    bool waited = false;             // was parked at least once
    std::optional<WaiterId> waiter;  // set while parked
    Digest awaited;                  // the key of its queue

    Instant wait_end() const { return arrived + policy.wait_timeout; }
};
using PendingClaimRef = std::shared_ptr<PendingClaim>;

class WaitingDuplicates final : private Timer {
  public:
    class Listener {
      public:
        virtual bool poll(const PendingClaimRef& pending) = 0;  // false: cannot send now
        virtual void deliver(PendingClaim& pending, const ClaimResult& result) = 0;

      protected:
        ~Listener() = default;
    };

    // `waiting` counts the waiters of all workers, and is bounded by `waiting_max`.
    WaitingDuplicates(uv::Loop& loop, std::uint64_t waiting_max, std::atomic<std::uint64_t>& waiting,
                      Listener& listener);
    ~WaitingDuplicates() override;

    // Returns false when `waiting_max` is reached.
    bool park(const PendingClaimRef& pending, const InFlight& found);
    // Removes the waiter without delivering a result.
    void remove(PendingClaim& pending);

    // These two report the reply to a queue's poll, or the poll's failure.
    void handle_reply(const PendingClaimRef& pending, const ClaimReply& reply);
    void failed(const PendingClaim& pending);
    void on_key_changed(const Digest& key);

  private:
    class WaitQueue;
    using WaitQueues = std::map<Digest, std::unique_ptr<WaitQueue>>;

    WaitQueue* queue_of(const Digest& key);
    void on_poll_due(WaitQueue& queue);
    void poll_key(WaitQueue& queue);
    void move(const PendingClaimRef& pending, const InFlight& found);
    void on_timeout(Instant now) override;
    void arm();

    uv::Loop& loop_;
    std::uint64_t waiting_max_;
    std::atomic<std::uint64_t>& waiting_;
    Listener& listener_;
    Random random_;
    WaitingList list_;
    std::map<WaiterId, PendingClaimRef> waiters_;
    WaitQueues queues_;
};

// Returns the result for all waiters with the same digests once a key is settled. Returns nullopt if the
// reply applies to only one waiter.
std::optional<ClaimResult> shared_result(const ClaimReply& reply, Instant now);

}  // namespace outrider::idempotency
