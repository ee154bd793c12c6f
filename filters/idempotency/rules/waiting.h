// The list of duplicates that are waiting ("parked") until the first request with their key has ended. The
// list holds only ids and reads no clock. Its caller owns the requests, and calls time_out() at
// next_deadline(). One thread owns the list.
//
// A woken request is not handed an outcome; it calls claim() again with its original arrival time. So if the
// key was released or its outcome is unknown, the first waiter may become the next owner, and the others park
// again in order.
//
// Invariants
//   * At most `waiting_max` requests wait. At the bound park() fails, and the caller responds 409 as with
//     in_flight = "conflict".
//   * wake() returns a key's waiters in the order in which they were parked.
//   * Each parked request is returned exactly once, by wake() or time_out(), unless it was canceled.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "base/time.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::idempotency {

// Identifies a parked request. A list never reuses an id.
enum class WaiterId : std::uint64_t {};

class WaitingList {
  public:
    explicit WaitingList(std::size_t waiting_max) : waiting_max_(waiting_max) {}

    // Adds a waiter for `key`, which times out at `until`. Returns nullopt when the list is full.
    std::optional<WaiterId> park(const Digest& key, Instant until);

    // Removes a waiter whose client has gone. Returns false if the id is not waiting.
    bool cancel_request(WaiterId id);

    // Removes and returns the waiters for `key`, in arrival order.
    std::vector<WaiterId> wake(const Digest& key);

    // Removes and returns the waiters that have timed out, earliest first.
    std::vector<WaiterId> time_out(Instant now);

    // Returns when the next waiter times out, or nullopt if the list is empty.
    std::optional<Instant> next_deadline() const;

    std::size_t waiting() const { return waiters_.size(); }

  private:
    struct Waiter {
        Digest key;
        Instant until{};
    };
    std::size_t waiting_max_;
    std::uint64_t next_id_ = 1;
    std::map<WaiterId, Waiter> waiters_;
    std::set<std::pair<Digest, WaiterId>> by_key_;
    std::set<std::pair<Instant, WaiterId>> by_time_;
};

}  // namespace outrider::idempotency
