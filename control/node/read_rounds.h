// Tracks linearizable reads from their arrival to the leader's ReadIndex response. Pure.
//
// An "item" is one read. A "request" is one ReadIndex request (raft::BeginRead), which covers many items and
// is identified by its `context`.
//
// A request or its response may be lost, so reads are retried. The earlier request stays valid: its index was
// committed, in whatever term, by a node that led after the reads arrived. So the first response counts,
// however late it is. Otherwise reads would starve at a follower whose leader responds more slowly than the
// follower retries.
//
// Invariants
//   * Each item is returned once: by confirmed(), refused() or retry_overdue().
//   * A request is kept until it is confirmed or refused, or until retry_overdue() finds all
//     its items returned.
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
    // A read or a lease request that waits for the leadership to be confirmed.
    struct Item {
        // The key in the RequestTable of the node at which the client waits.
        std::uint64_t sequence = 0;

        // The follower that forwarded a lease request, or kNoNode if the client waits at this node.
        raft::NodeId from{};

        store::LeaseId lease{};
        bool renew = false;
    };

    using Items = std::vector<Item>;

    // Queues the item for the next ReadIndex request.
    void add(Item item) { new_items_.push_back(item); }

    // Returns whether any item waits for the next request.
    bool waiting();

    // Records that a request for all waiting items was sent at `now`. `context` must never be reused.
    void ask(std::uint64_t context, Instant now);

    // Ends the request with success. Returns its items, except those that were returned before.
    Items confirmed(std::uint64_t context);

    // Ends the request with a refusal. Returns its items, except those with another request queued
    // or in flight.
    Items refused(std::uint64_t context);

    // Finds the items whose last request is at least `age` old. Those for which `may_retry` is true wait for
    // the next request. The others are removed and returned.
    Items retry_overdue(Instant now, Duration age, const std::function<bool(const Item&)>& may_retry);

  private:
    struct Batch {    // items of one turn
        Items items;  // empty once returned
        Instant last_sent_at;
        std::uint32_t in_flight = 0;  // requests in flight
        bool queued = false;          // queued for another request
    };

    using Batches = std::vector<std::shared_ptr<Batch>>;

    Items new_items_;
    Batches queued_batches_;
    std::unordered_map<std::uint64_t, Batches> requests_;
};

}  // namespace outrider::node
