// Lists a worker's exchanges that still wait for their request's body. While the budget (base/budget.h) is
// full, it ends the stalled ones, longest stalled first. The protocol and the disabled timeouts do not
// matter.
//
// An upload is stalled when it has no response head, and its body has come slower than min_body_rate for
// kStalledAfter. Ending it doubles nothing, because no upstream has the whole request.
// An upload under backpressure is not stalled. It waits for its upstream, as a whole request does.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/list.h"
#include "base/timer_wheel.h"
#include "base/uv/loop.h"

namespace outrider::proxy {

class Exchange;

class Uploads final : private Timer {
  public:
    // An honest client gets this long to recover from a few lost packets.
    static constexpr std::chrono::seconds kStalledAfter{3};

    explicit Uploads(uv::Loop& loop) : loop_(loop) {}

    // The upload has begun, or has made progress. The exchange unlinks itself.
    void move_to_back(Exchange& exchange);
    // Counts and logs stalled requests that were ended to make room.
    void record_evicted(unsigned requests);
    // Any thread may call this.
    std::uint64_t evicted() const { return evicted_.load(std::memory_order_relaxed); }

  private:
    void on_timeout(Instant now) override;
    Exchange* longest_stalled();

    uv::Loop& loop_;
    List<Exchange> exchanges_;  // by last progress
    std::atomic<std::uint64_t> evicted_{0};
};

}  // namespace outrider::proxy
