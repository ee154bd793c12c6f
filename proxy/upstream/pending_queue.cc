#include "proxy/upstream/pending_queue.h"

#include "proxy/upstream/accept_line.h"

namespace outrider::proxy {

namespace {
// The delay between two groups of requests that are released after an outage.
constexpr Duration kNextRelease = std::chrono::milliseconds(1);
}  // namespace

void PendingQueue::configure(const ClusterEntry& entry, unsigned worker) {
    count_.attach(entry.pending, worker);
    count_max_ = entry.settings->limits.max_pending;
    gauge_ = entry.metrics[worker].pending;
}

bool PendingQueue::push(Waiter& waiter, bool for_connection) {
    if (count_.has_reached(count_max_)) return false;
    waiters_.push_back(waiter);
    waiter.for_connection_ = for_connection;
    if (for_connection) ++waiting_for_connection_;
    count_.increment();
    gauge_->add(1);
    return true;
}

void PendingQueue::remove(Waiter& waiter) {
    if (!waiter.in_list()) return;
    waiter.leave_list();
    if (waiter.for_connection_) --waiting_for_connection_;
    count_.decrement();
    gauge_->add(-1);
    if (size() == 0) recovery_.end();
}

bool PendingQueue::reserve() {
    if (count_.has_reached(count_max_)) return false;
    ++reserved_;
    count_.increment();
    gauge_->add(1);
    return true;
}

void PendingQueue::unreserve() {
    --reserved_;
    count_.decrement();
    gauge_->add(-1);
}

void PendingQueue::push_reserved(Waiter& waiter) {
    --reserved_;
    waiters_.push_back(waiter);
    waiter.for_connection_ = false;
    record_outage();
    release_soon();
}

void PendingQueue::release() {
    // If the last endpoint has become unusable while requests were waiting for a connection, release all
    // waiters once. Each then either rejoins the queue, in order, to wait for an endpoint, or is rejected.
    const bool release_all = waiting_for_connection_ != 0 && capacity_.no_endpoint();

    // A released waiter may rejoin at the end of the queue. The count keeps it from being visited twice.
    const std::size_t all = size();
    std::size_t released = 0;
    for (; released != all && size() != 0; ++released) {
        if (!release_all &&
            (capacity_.no_endpoint() || !capacity_.connection_available() || !may_release(released)))
            break;
        Waiter& waiter = *waiters_.front();
        remove(waiter);
        waiter.on_may_start();
    }

    if (released == 0 || release_all) return;
    auto next = waiters_.begin();
    for (int place = 0; place < kNextInLine && next != waiters_.end(); ++place, ++next)
        (*next).on_next_in_line();
}

// Returns true if another waiter may start now. After an outage, only a few start at a time, and each
// response lets more start (recovery.h). Before returning false, this sets a timer to try again. Waiting for
// a response is not enough: the next response may take long, and no response is needed if the waiter was
// stopped only by the limit per loop iteration.
bool PendingQueue::may_release(std::size_t released) {
    if (!recovery_.active()) return true;
    const bool room = capacity_.within_unproven_connections(recovery_.limit(loop_.now()));
    if (room && released < Recovery::kPerTurnMax) return true;
    const Duration soon = room ? kNextRelease : Recovery::kGrowthDelay;
    if (!scheduled() || deadline() > loop_.now() + soon) loop_.schedule(*this, soon);
    return false;
}

void PendingQueue::on_timeout(Instant) {
    release();
}

}  // namespace outrider::proxy
