// Remembers which targets (hashes of host, path and query) send a 2xx that can be split. Pure.
//
// After a 2xx that cannot be split, the target's requests go alone. On a safe route, such a response costs
// only a second call, so the target may prove itself again after a pause. The pause doubles until a shared
// call succeeds, because some servers fail only those.
//
// Once a target has sent both too many and too few results, each miscount pauses it for an hour. In one call
// these errors could cancel out, and clients would get each other's results.
//
// On another route the pause never ends, because such a response fails requests that may have taken effect.
#pragma once

#include <cstddef>
#include <cstdint>
#include <unordered_map>

#include "base/time.h"
#include "filters/batch_outcome.h"

namespace outrider::policy {

class SplitProofs {
  public:
    static constexpr std::size_t kTargetsMax = 4096;  // then proofs are forgotten
    static constexpr Duration kPauseMin = std::chrono::seconds(1);
    static constexpr Duration kPauseMax = std::chrono::minutes(1);
    static constexpr Duration kPauseAfterMiscounts = std::chrono::hours(1);

    struct Response {
        bool split = false;
        bool shared = false;         // by several requests
        bool safe = false;           // the route has no effects
        std::ptrdiff_t surplus = 0;  // results minus items
    };
    void record(std::uint64_t target, const Response& response, Instant now);

    // Returns kShared, kUnproven or kUnsplittable.
    BatchOutcome outcome(std::uint64_t target, Instant now) const;
    // If this is false, no target is kUnsplittable.
    bool any_unsplittable(Instant now) const { return now < last_pause_ends_; }

  private:
    struct Proof {
        bool proven = false;
        bool sent_too_many = false;
        bool sent_too_few = false;
        Instant pause_ends{};
        Duration next_pause = kPauseMin;
    };
    void make_room(Instant now);

    std::unordered_map<std::uint64_t, Proof> proofs_;
    Instant last_pause_ends_{};
};

}  // namespace outrider::policy
