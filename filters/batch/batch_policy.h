// Decides when requests leave together in one upstream call (natural batching). Pure: the caller owns
// requests and calls, and arms one timer for next_deadline().
//
// While fewer than in_flight_max calls run, a request is sent at once, so a lone client never waits.
// Otherwise the next call fills, so the batch size follows the load and no timer needs tuning. `linger` adds
// a bounded wait: a call is then sent when it is full, or `linger` after its first member came.
//
// Each set of requests that may share a call has one queue. They have the same route, worker and forwarded
// header values (above all Authorization: a call is made in ONE client's name).
//
// The members of a refused call may return in two halves. Repeating that finds one bad member among n in
// 2 log2(n) calls.
//
// Invariants
//   * Members are sent in arrival order, and members that return go first.
//   * A call has at least one member, at most items_max items, and at most bytes_max bytes. The caller's byte
//     counts include the format's overhead.
//   * No member arrives while waiting_max members wait; the caller responds 503.
//   * At most in_flight_max calls have been returned by next() and not finished().
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <span>
#include <vector>

#include "base/time.h"
#include "base/units.h"

namespace outrider::policy {

// Ids are never reused.
enum class MemberId : std::uint64_t {};

// items_max and in_flight_max must be at least 1.
struct BatchLimits {
    std::size_t items_max = 100;
    Bytes bytes_max{1 << 20};
    Duration linger{};
    std::size_t in_flight_max = 1;
    std::size_t waiting_max = 1024;
};

class BatchQueue {
  public:
    explicit BatchQueue(BatchLimits limits) : limits_(limits) {}

    struct Member {
        MemberId id{};
        Bytes bytes{};
        std::size_t items = 1;
    };
    enum class Arrival : std::uint8_t {
        kQueued,    // call next()
        kTooLarge,  // for any call
        kFull,      // 503
    };
    Arrival arrive(const Member& member, Instant now);
    // Queues the members of a refused call again. Each half gets a call that no other member joins.
    void return_in_halves(std::span<const Member> members);
    // Removes a member that waits.
    void cancel_request(MemberId id);

    // Returns the members of the call to send now. Repeat until there are none: after an arrival, after a
    // call ends, and at the deadline.
    std::vector<MemberId> next(Instant now);
    // Has a value exactly when only `linger` keeps a call from being sent.
    std::optional<Instant> next_deadline() const;
    void finished();

    std::size_t waiting() const { return waiting_.size(); }
    std::size_t calls_in_flight() const { return in_flight_; }

  private:
    struct Waiting {
        Member member;
        Instant since{};
        std::uint64_t half = 0;  // 0: has not returned
    };
    bool may_send() const { return !waiting_.empty() && in_flight_ < limits_.in_flight_max; }
    bool full() const;

    const BatchLimits limits_;
    std::deque<Waiting> waiting_;
    std::size_t in_flight_ = 0;
    std::uint64_t last_half_ = 0;
};

}  // namespace outrider::policy
