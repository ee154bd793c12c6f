// Computes the hash of a node's whole store for /v3/maintenance/hash, in small steps. Pure.
//
// One scan (store::HashWalk) runs at a time. Requests that arrive meanwhile share the next scan, so no hash
// describes a state from before its request.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "control/store/store.h"

namespace outrider::node {

class StateHasher {
  public:
    struct Hash {
        // The store's revision when the scan started.
        store::Revision revision;

        std::uint32_t digest = 0;
    };

    // Receives the hash, or nothing after cancel().
    using Done = std::function<void(const std::optional<Hash>&)>;

    // Queues a request for the next scan. step() or cancel() calls `done` later.
    void add(Done done);

    // Starts a scan if requests wait and none is running. The store must stay alive while running().
    void maybe_start(const store::Store& store);

    // Hashes up to `records` records of the running scan, if any. The last step completes its requests.
    void step(std::size_t records);

    // Abandons the running scan, and queues its requests for the next one.
    void interrupt();

    // Abandons the running scan, and completes all requests without a hash.
    void cancel();

    bool running() const { return walk_ != nullptr; }
    bool has_waiting() const { return !waiting_.empty(); }

  private:
    std::unique_ptr<store::HashWalk> walk_;
    std::vector<Done> in_progress_;
    std::vector<Done> waiting_;
};

}  // namespace outrider::node
