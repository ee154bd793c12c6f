// Decides which keys with an unknown outcome are logged next. A key is deleted when its TTL expires, so its
// log line is the only permanent record of it. Untrusted clients can create such keys, so logging is
// rate-limited. The code does no I/O.
//
// The caller lists these keys one page at a time, and adds a page only while no key is waiting.
//
// Invariants
//   * Every key on every page is logged, unless the previous listing or an earlier page contained the same
//     claim.
//   * At most kRememberedMax keys of a listing are remembered. The next listing logs the others again.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <unordered_set>
#include <vector>

#include "filters/idempotency/stores/store.h"

namespace outrider::proxy {

class UnknownKeyLog {
  public:
    static constexpr std::size_t kBatchMax = 20;
    static constexpr std::size_t kRememberedMax = 100'000;

    // A page without a cursor ends its listing.
    void add(const idempotency::KeyPage& page);

    bool has_waiting() const { return !waiting_.empty(); }

    // Removes and returns up to kBatchMax waiting keys.
    std::vector<idempotency::KeyView> take_batch();

  private:
    std::deque<idempotency::KeyView> waiting_;

    // These hold hashes of the claims in the last whole listing, and in the current one.
    std::unordered_set<std::uint64_t> previous_;
    std::unordered_set<std::uint64_t> current_;
};

}  // namespace outrider::proxy
