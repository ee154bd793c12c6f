// Decides when requests leave together in one upstream call (natural batching). Pure: the caller owns
// requests and calls, and arms one timer for next_deadline().
//
// While an endpoint has fewer than in_flight_max calls, a request is sent at once, so a lone client never
// waits. Otherwise the next call fills, so the batch size follows the load. Waiting members are spread over
// the free endpoints. With `linger`, a call is sent when it is full, or `linger` after its first member came.
//
// A client library can be slower than its server, and then no call ever fills. Such a client works through
// its responses in order. So when one connection returns, those that got a response since are presumed to
// follow. They and the present members are the crowd. In a crowd, a small call waits while members keep
// arriving, for at most twice kPatience. Repeated waits in vain suspend that for longer and longer.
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
//   * No member arrives while waiting_max members wait.
//   * No call begins while the usable endpoints have in_flight_max calls each.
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
    static constexpr Duration kPatience = std::chrono::milliseconds(10);

    explicit BatchQueue(BatchLimits limits) : limits_(limits) {}

    struct Member {
        MemberId id{};
        Bytes bytes{};
        std::size_t items = 1;
        const void* connection = nullptr;  // only compared
    };
    // Returns false if the queue is full. The member must fit into a call.
    bool arrive(const Member& member, Instant now);
    // Queues the members of a refused call again. Each half gets a call that no other member joins.
    void return_in_halves(std::span<const Member> members);
    // Removes a member that waits.
    void cancel_request(MemberId id);

    struct Endpoints {
        std::size_t usable = 1;          // at least 1
        std::size_t stranded_calls = 0;  // at unusable endpoints
    };
    void set_endpoints(Endpoints endpoints) { endpoints_ = endpoints; }

    // Returns the members of the call to send now. Repeat until there are none: after an arrival, after a
    // call ends, and at the deadline.
    std::vector<MemberId> next(Instant now);
    // Says when a call stops waiting for more members, or when an empty queue forgets its crowd.
    std::optional<Instant> next_deadline() const;
    // `members` is the size of the call as next() returned it.
    void finished(std::size_t members, Instant began, Instant now);
    void responded(const void* connection, Instant now);

    std::size_t waiting() const { return waiting_.size(); }

  private:
    struct Waiting {
        Member member;
        Instant since{};
        std::uint64_t half = 0;  // 0: has not returned
    };
    std::size_t calls_max() const {
        return endpoints_.usable * limits_.in_flight_max + endpoints_.stranded_calls;
    }
    bool may_send() const { return !waiting_.empty() && in_flight_ < calls_max(); }
    std::size_t present() const { return waiting_.size() + members_in_flight_; }
    std::size_t wanted_size() const;
    std::size_t even_size() const;
    bool full() const;

    const BatchLimits limits_;
    std::deque<Waiting> waiting_;
    std::size_t in_flight_ = 0;
    std::size_t members_in_flight_ = 0;
    std::uint64_t last_half_ = 0;
    Endpoints endpoints_;
    bool concurrent_ = false;  // two members were present
    // Lists the connections that have not returned since their response, oldest first.
    std::deque<std::pair<const void*, Instant>> absent_;
    std::size_t crowd_ = 0;
    std::optional<Instant> ready_since_;
    Duration suspension_{};
    Instant suspended_until_{};
    Instant last_finished_{};
    Instant quick_until_{};  // see kQuickMember
};

}  // namespace outrider::policy
