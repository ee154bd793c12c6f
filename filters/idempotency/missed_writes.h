// Remembers when a store may last have missed a write of a person. This process then replays none of that
// person's earlier writes, which the missed one would have overtaken (rules/rules.h).
//
// Any thread may use the table. Its size is fixed, so people share entries. That only lets a duplicate pass.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>

#include "base/time.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::idempotency {

class MissedWrites {
  public:
    void add(const Digest& person, Instant now) {
        std::atomic<Instant>& last = last_[index_of(person)];
        Instant known = last.load();
        while (known < now && !last.compare_exchange_weak(known, now)) {
        }
    }

    // Returns the person's IdempotencyPolicy::stale_after.
    Duration time_since(const Digest& person, Instant now) const {
        const Instant last = last_[index_of(person)].load();
        return last == Instant{} ? Duration::max() : now - last;
    }

  private:
    static constexpr std::size_t kEntries = 4096;
    static std::size_t index_of(const Digest& person) { return DigestHash{}(person) % kEntries; }

    std::array<std::atomic<Instant>, kEntries> last_{};
};

}  // namespace outrider::idempotency
