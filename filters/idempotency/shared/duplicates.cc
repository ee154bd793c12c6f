#include "filters/idempotency/shared/duplicates.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/uv/acceptor.h"

namespace outrider::idempotency {

using namespace std::chrono_literals;

std::optional<ClaimResult> shared_result(const ClaimReply& reply, Instant now) {
    if (const auto* replay = std::get_if<Replay>(&reply)) return *replay;
    if (const auto* unknown = std::get_if<Unknown>(&reply))
        return OutcomeUnknown{unknown->why, now + unknown->window_left};
    if (std::holds_alternative<OtherCredentials>(reply)) return OtherCredentials{};
    if (const auto* done = std::get_if<DoneWithoutResponse>(&reply))
        return Conflict{ConflictReason::kDoneNotReplayable, done->status};
    return std::nullopt;
}

class WaitingDuplicates::WaitQueue final : public Timer {
  public:
    WaitQueue(WaitingDuplicates& owner, const Digest& of) : key(of), owner_(owner) {}

    // Schedules the next poll: just after the lease expires, or earlier to notice a report.
    void arm(Instant now) {
        const Duration jittered = interval_ / 2 + Duration(static_cast<std::int64_t>(owner_.random_.below(
                                                      static_cast<std::uint64_t>(interval_.count()))));
        interval_ = std::min(kIntervalMax, interval_ * 2);
        Duration wait = jittered;
        if (lease_end > now) wait = std::min(wait, lease_end - now + 1ms);
        owner_.loop_.schedule(*this, wait);
    }

    const Digest key;
    std::deque<PendingClaimRef> waiters;  // in arrival order
    bool polling = false;
    bool again = false;   // notified while polling
    bool failed = false;  // the last poll failed
    Instant lease_end{};

  private:
    static constexpr Duration kIntervalFirst = 20ms;
    static constexpr Duration kIntervalMax = 250ms;

    void on_timeout(Instant) override { owner_.on_poll_due(*this); }
    WaitingDuplicates& owner_;
    Duration interval_ = kIntervalFirst;
};

WaitingDuplicates::WaitingDuplicates(uv::Loop& loop, std::uint64_t waiting_max,
                                     std::atomic<std::uint64_t>& waiting, Listener& listener)
    : loop_(loop),
      waiting_max_(waiting_max),
      waiting_(waiting),
      listener_(listener),
      random_(uv::random_seed()),
      list_(waiting_max) {}

WaitingDuplicates::~WaitingDuplicates() {
    waiting_ -= waiters_.size();
}

WaitingDuplicates::WaitQueue* WaitingDuplicates::queue_of(const Digest& key) {
    const auto found = queues_.find(key);
    return found == queues_.end() ? nullptr : found->second.get();
}

bool WaitingDuplicates::park(const PendingClaimRef& pending, const InFlight& found) {
    if (waiting_.fetch_add(1) >= waiting_max_) {
        --waiting_;
        return false;
    }
    const auto id = list_.park(found.key, pending->wait_end());
    if (!id) {
        --waiting_;
        return false;
    }
    pending->waiter = *id;
    pending->waited = true;
    pending->awaited = found.key;
    waiters_.emplace(*id, pending);
    std::unique_ptr<WaitQueue>& queue = queues_[found.key];
    const bool fresh = queue == nullptr;
    if (fresh) queue = std::make_unique<WaitQueue>(*this, found.key);
    queue->waiters.push_back(pending);
    queue->lease_end = loop_.now() + found.lease_left;
    if (fresh) queue->arm(loop_.now());
    arm();
    return true;
}

void WaitingDuplicates::remove(PendingClaim& pending) {
    if (!pending.waiter) return;
    const Digest key = pending.awaited;
    list_.cancel_request(*pending.waiter);
    WaitQueue* const queue = queue_of(key);
    if (queue != nullptr) {  // mostly the first
        auto& waiters = queue->waiters;
        waiters.erase(std::find_if(waiters.begin(), waiters.end(),
                                   [&](const PendingClaimRef& each) { return each.get() == &pending; }));
    }
    const auto id = *std::exchange(pending.waiter, std::nullopt);
    --waiting_;
    waiters_.erase(id);  // `pending` may be gone
    if (queue == nullptr || !queue->waiters.empty()) return;
    queues_.erase(key);
}

void WaitingDuplicates::on_poll_due(WaitQueue& queue) {
    if (!queue.failed || !queue.waiters.front()->request.person) return poll_key(queue);
    // The last removal destroys the queue.
    const std::deque<PendingClaimRef> all = queue.waiters;
    for (const PendingClaimRef& each : all)
        remove(*each);
    for (const PendingClaimRef& each : all)
        listener_.deliver(*each, StoreFailed{});
}

void WaitingDuplicates::poll_key(WaitQueue& queue) {
    if (queue.polling) {
        queue.again = true;
        return;
    }
    queue.again = false;
    if (listener_.poll(queue.waiters.front())) {
        queue.polling = true;
        loop_.cancel(queue);
    } else {
        queue.failed = true;
        queue.arm(loop_.now());
    }
}

void WaitingDuplicates::on_key_changed(const Digest& key) {
    if (WaitQueue* const queue = queue_of(key)) poll_key(*queue);
}

// Another key has taken the operation over, so the request waits for that key.
void WaitingDuplicates::move(const PendingClaimRef& pending, const InFlight& found) {
    if (!pending->waiter) return;
    remove(*pending);
    if (!park(pending, found)) listener_.deliver(*pending, Conflict{ConflictReason::kInFlight, 0});
}

void WaitingDuplicates::handle_reply(const PendingClaimRef& pending, const ClaimReply& reply) {
    const Digest key = pending->awaited;
    WaitQueue* queue = queue_of(key);
    if (queue == nullptr) return;
    queue->polling = false;
    queue->failed = false;
    const auto* const in_flight = std::get_if<InFlight>(&reply);
    const bool claimed = std::holds_alternative<Claimed>(reply);
    if (in_flight != nullptr ? in_flight->key == key : claimed && pending->request.key == key) {
        // The queue's key is in flight, perhaps for the request that just polled, so the others keep waiting.
        if (in_flight != nullptr) queue->lease_end = loop_.now() + in_flight->lease_left;
        if (queue->again) {
            poll_key(*queue);
        } else {
            queue->arm(loop_.now());
        }
        return;
    }
    if (in_flight != nullptr) {
        move(pending, *in_flight);
    } else if (const auto result = shared_result(reply, loop_.now())) {
        // The result applies to all waiters that would have sent the same claim.
        std::vector<PendingClaimRef> all;
        for (const PendingClaimRef& each : queue->waiters) {
            if (each->request.duplicates(pending->request) &&
                each->policy.on_unknown == pending->policy.on_unknown)
                all.push_back(each);
        }
        for (const PendingClaimRef& each : all)
            remove(*each);
        for (const PendingClaimRef& each : all)
            listener_.deliver(*each, *result);
    } else if (!claimed) {
        remove(*pending);
        listener_.deliver(*pending, Mismatch{});
    }
    // The reply does not apply to the remaining waiters.
    queue = queue_of(key);
    if (queue != nullptr) poll_key(*queue);
}

void WaitingDuplicates::failed(const PendingClaim& pending) {
    WaitQueue* const queue = queue_of(pending.awaited);
    if (queue == nullptr) return;
    queue->polling = false;
    queue->failed = true;
    queue->arm(loop_.now());
}

void WaitingDuplicates::on_timeout(Instant now) {
    std::vector<std::pair<PendingClaimRef, ClaimResult>> over;
    for (const WaiterId id : list_.time_out(now)) {
        const PendingClaimRef pending = waiters_.at(id);
        const WaitQueue* const queue = queue_of(pending->awaited);
        const bool unreachable = queue != nullptr && queue->failed;
        ClaimResult result = Conflict{ConflictReason::kWaitedTooLong, 0};
        if (unreachable) result = StoreFailed{};
        remove(*pending);
        over.emplace_back(pending, result);
    }
    for (const auto& [pending, result] : over)
        listener_.deliver(*pending, result);
    arm();
}

void WaitingDuplicates::arm() {
    const auto next = list_.next_deadline();
    if (!next) return;
    if (!scheduled() || deadline() > *next) loop_.schedule(*this, *next - loop_.now());
}

}  // namespace outrider::idempotency
