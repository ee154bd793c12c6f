// Remembers which targets can be batched. A target is a hash of host, path, query and, for json-field, the
// body without its items. A target is "proven" once it has returned a 2xx response that the route's batch
// format can split.
//
// After a 2xx that cannot be split, batching for the target is paused, and its requests are sent alone:
//   * On a safe route, such a response costs only a second call. The pause is therefore temporary, and the
//     target can be proven again. The pause doubles each time until a shared call succeeds, because some
//     servers respond correctly only to calls with a single request.
//   * Once a target has returned both too many and too few results, each wrong count pauses it for an hour.
//     The two errors could cancel out within one call, and clients would then get each other's results.
//   * On a route that is not safe, the pause never ends, because such a response fails requests that may have
//     taken effect.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <unordered_map>

#include "base/time.h"
#include "filters/batch/response_history.h"
#include "filters/batch_outcome.h"

namespace outrider::filters {

class SplitProofs {
  public:
    // A full table forgets the targets that neither are paused nor give sessions, or all targets if that is
    // not enough. It never forgets a target whose history is in use.
    static constexpr std::size_t kTargetsMax = 4096;

    static constexpr Duration kPauseMin = std::chrono::seconds(1);
    static constexpr Duration kPauseMax = std::chrono::minutes(1);
    static constexpr Duration kPauseAfterMiscounts = std::chrono::hours(1);

    struct Response {
        bool split = false;          // the body could be split
        bool shared = false;         // the call had several requests
        bool safe = false;           // the route has no effects
        std::ptrdiff_t surplus = 0;  // results minus items
    };

    // Records a 2xx response of `target`, which either proves or pauses that target.
    void record(std::uint64_t target, const Response& response, Instant now);

    // Returns kUnsplittable during the target's pause, kShared if the target is proven,
    // and otherwise kUnproven.
    BatchOutcome outcome(std::uint64_t target, Instant now) const;

    // Returns the history of the target's responses. The table keeps the target while the caller holds the
    // pointer.
    std::shared_ptr<ResponseHistory> history(std::uint64_t target, Instant now);

    // Returns false only if no target is paused, so that the caller can skip outcome().
    bool any_unsplittable(Instant now) const { return now < last_pause_ends_; }

  private:
    struct Proof {
        bool proven = false;
        bool sent_too_many = false;
        bool sent_too_few = false;
        Instant pause_ends{};
        Duration next_pause = kPauseMin;
        std::shared_ptr<ResponseHistory> history = std::make_shared<ResponseHistory>();
    };

    Proof& find_or_add(std::uint64_t target, Instant now);
    void make_room(Instant now);

    std::unordered_map<std::uint64_t, Proof> proofs_;
    Instant last_pause_ends_{};
};

}  // namespace outrider::filters
