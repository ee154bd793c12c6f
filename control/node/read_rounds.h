// Tracks linearizable reads from their arrival to the leader's ReadIndex response. Pure.
//
// A request or its response may be lost, so reads are retried. The earlier request stays valid: its index was
// committed, in whatever term, by a node that led after the reads arrived. So the first response counts,
// however late it is. Otherwise reads would starve at a follower whose leader responds more slowly than the
// follower retries.
//
// Invariants
//   * Each item is returned once: by confirmed(), refused() or retry_overdue().
//   * A request is kept until it is confirmed or refused, or until retry_overdue() finds all its items
//     returned.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <unordered_map>
#include <vector>

#include "base/time.h"
#include "control/raft/types.h"
#include "control/store/types.h"

namespace outrider::node {

class ReadRounds {
  public:
    // A request of this node, or a lease that a follower asks about.
    struct Item {
        std::uint64_t sequence = 0;
        raft::NodeId from{};  // kNoNode: of this node
        store::LeaseId lease{};
        bool renew = false;
    };
    using Items = std::vector<Item>;

    // Queues the item for the next ReadIndex request.
    void add(Item item) { fresh_.push_back(item); }
    // Returns whether any item waits for the next request.
    bool waiting();
    // Covers all waiting items with one request. `context` is never reused.
    void ask(std::uint64_t context, Instant now);

    // Returns the items that the response confirms, except those already returned.
    Items confirmed(std::uint64_t context);
    // Returns the items that no other request covers.
    Items refused(std::uint64_t context);
    // Requeues items whose last request is at least `age` old. Returns those among them that are not `good`.
    Items retry_overdue(Instant now, Duration age, const std::function<bool(const Item&)>& good);

  private:
    struct Batch {    // items of one turn
        Items items;  // empty once returned
        Instant asked;
        std::uint32_t in_flight = 0;  // requests in flight
        bool waits = false;           // queued for another request
    };
    using Batches = std::vector<std::shared_ptr<Batch>>;

    Items fresh_;
    Batches again_;  // queued for another request
    std::unordered_map<std::uint64_t, Batches> requests_;
};

}  // namespace outrider::node
