// Supports content-based deduplication, in which each write from a user (see rules/rules.h) stops the replay
// of that user's earlier writes. This table remembers the last time that a store may have failed to record
// such a write. After a missed write, this process replays none of the user's earlier writes, because their
// responses may be out of date.
//
// Any thread may use the table. Its size is fixed, so several users may share an entry. At worst, a duplicate
// is then executed instead of replayed.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>

#include "base/time.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::idempotency {

class MissedWrites {
  public:
    // Notes that the store may have missed a write of `end_user` at `now`. An entry never goes back in time.
    void add(const Digest& end_user, Instant now) {
        std::atomic<Instant>& last = last_[index_of(end_user)];
        Instant known = last.load();
        while (known < now && !last.compare_exchange_weak(known, now)) {
        }
    }

    // Returns the time since the user's last missed write, or Duration::max() if there was none. The caller
    // uses the result as IdempotencyPolicy::stale_after.
    Duration time_since(const Digest& end_user, Instant now) const {
        const Instant last = last_[index_of(end_user)].load();
        return last == Instant{} ? Duration::max() : now - last;
    }

  private:
    static constexpr std::size_t kEntries = 4096;
    static std::size_t index_of(const Digest& end_user) { return DigestHash{}(end_user) % kEntries; }

    std::array<std::atomic<Instant>, kEntries> last_{};
};

}  // namespace outrider::idempotency
