// Coalesces small requests into one upstream call (natural batching). Pure: the caller owns requests and
// calls, and arms one timer for next_deadline().
//
// With nothing in flight a request is sent at once, so a lone client never waits. While a call is in flight
// the next call fills, so the batch size follows the load and no timer needs tuning. `linger` adds a bounded
// wait for an upstream with expensive calls: a call is sent when full, or `linger` after its first member
// came.
//
// By default one call is in flight. With in_flight_max above 1 further calls are sent, but only full ones,
// since a partial call gains by waiting. That suits an application that handles several calls at once.
//
// Each set of requests that may share a call has one queue. They have the same route, worker and forwarded
// header values (above all Authorization: a call is made in ONE client's name).
//
// A member that leaves while queued is removed. If the member is in flight, its part of the response is
// dropped.
//
// With split_on_failure, the retryable members of a failed call are resent one by one, since one member may
// have caused the failure. The other members get the error, because they may have been executed. A call of
// one member is not split; that would be a retry, which the retry policy decides. The caller should not split
// a call that got no connection or timed out, since each member would fail in the same way.
//
// Invariants
//   * Members are sent in arrival order.
//   * A call has 1 to items_max members of at most bytes_max in total. The caller's byte counts include the
//     format's overhead.
//   * At most waiting_max members wait; at the bound the caller responds 503.
//   * next_deadline() has a value exactly when a member waits, nothing is in flight and the call is not full.
//   * Each member exits exactly once: through finished(), failed() or leave().
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <vector>

#include "base/time.h"
#include "base/units.h"

namespace outrider::policy {

// Ids are never reused.
enum class MemberId : std::uint64_t {};
enum class CallId : std::uint64_t {};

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
    void configure(BatchLimits limits) { limits_ = limits; }

    struct Member {
        MemberId id{};
        Bytes bytes;
        bool repeatable = false;  // idempotent method, or a key
    };
    enum class Arrival : std::uint8_t {
        kQueued,    // call next()
        kTooLarge,  // for any call: 413
        kFull,      // 503
    };
    Arrival arrive(const Member& member, Instant now);

    struct Call {
        CallId id{};
        std::vector<MemberId> members;
    };
    // Returns the call to send now. Repeat until nullopt: after an arrival, after a call ends, and at the
    // deadline.
    std::optional<Call> next(Instant now);
    std::optional<Instant> next_deadline() const;

    enum class Left : std::uint8_t { kRemoved, kDropResponse, kUnknown };
    Left leave(MemberId id);
    // Returns false if the member has left, so that its part of the response is dropped.
    bool wants_response(CallId call, MemberId id) const;

    // Ends a call after each member's part of the response was delivered.
    void finished(CallId call);
    struct Split {
        std::vector<MemberId> one_by_one;
        std::vector<MemberId> failed;
    };
    Split failed(CallId call, bool split_on_failure);

    std::size_t waiting() const { return waiting_.size(); }
    std::size_t calls_in_flight() const { return in_flight_.size(); }

  private:
    struct Waiting {
        Member member;
        Instant since{};
    };
    struct Sent {
        MemberId id{};
        bool repeatable = false;
        bool abandoned = false;
    };
    bool full() const;

    BatchLimits limits_;
    std::deque<Waiting> waiting_;
    std::uint64_t waiting_bytes_ = 0;
    std::map<CallId, std::vector<Sent>> in_flight_;
    std::uint64_t next_call_ = 1;
};

}  // namespace outrider::policy
