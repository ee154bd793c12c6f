// Orders one worker's connections that wait in the accept queue of an endpoint on this host.
//
// A server that stops in order resets that queue. If a request had been written, nobody could tell that the
// server never read it. So a request with an idempotency key is written only after the accept.
//
// The kernel reports no accept, so each waiter polls. Servers accept in order, so only the first waiter polls
// each millisecond. The others share a second poll a millisecond, because SO_REUSEPORT makes several queues.
#pragma once

#include <cstdint>

#include "base/list.h"
#include "base/uv/loop.h"

namespace outrider::proxy {

// When a queue moves, this many requests at its front claim their idempotency keys early. Otherwise a busy
// application would stand idle during each claim (filters/idempotency/rules/claim_state.h).
inline constexpr int kNextInLine = 2;

class AcceptLine {
  public:
    struct Waiter final : Linked {
        explicit Waiter(Timer& timer) : poll(timer) {}
        Timer& poll;

        // True if the line has moved since the last poll, and this waiter is among the first kNextInLine.
        bool has_moved_up = false;
    };

    // Schedules the waiter's next poll. A new waiter joins the end of the line.
    void wait(uv::Loop& loop, Waiter& waiter) {
        waiter.has_moved_up = false;
        if (!waiter.in_list()) {
            waiters_.push_back(waiter);
            ++size_;
        }
        loop.schedule(waiter.poll, std::chrono::milliseconds(&waiter == waiters_.front() ? 1 : size_));
    }

    // Does nothing unless the waiter is in the line.
    void leave(uv::Loop& loop, Waiter& waiter) {
        if (!waiter.in_list()) return;
        loop.cancel(waiter.poll);
        waiter.leave_list();
        --size_;
        waiter.has_moved_up = false;
        auto next = waiters_.begin();
        for (int place = 0; place < kNextInLine && next != waiters_.end(); ++place, ++next) {
            (*next).has_moved_up = true;
            loop.schedule((*next).poll, Duration(0));
        }
    }

  private:
    List<Waiter> waiters_;
    std::int64_t size_ = 0;
};

}  // namespace outrider::proxy
