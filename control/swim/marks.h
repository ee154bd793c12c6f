// Holds the marks that operators have put on endpoints. A mark tells all sidecars to avoid an endpoint for a
// time, or to use it again. Pure.
//
// Marks carry dotted version vectors (Preguica et al., 2010): a mark replaces exactly those that its author
// had seen.
//
// Invariants:
//   * Members that received the same marks hold the same marks, whatever the order of arrival.
//   * Concurrent marks all stay, and one `avoid` among them wins.
//   * A mark is kept for as long as the marks that it replaced would have been, so a partitioned member
//     cannot bring them back.
#pragma once

#include <string>
#include <vector>

#include "control/swim/message.h"

namespace outrider::swim {

class Marks {
  public:
    // Returns `mark` with the version vector and `kept_until` that make it replace all held marks of its
    // endpoint. `mark.versions` must hold only the mark's own version. The result is not stored.
    EndpointMark successor(EndpointMark mark) const;

    // Stores `mark`, and removes the marks that it replaces. Returns false if the mark is known, replaced or
    // expired, or if kMarksMax other marks are held.
    bool take(const EndpointMark& mark, Instant now);

    // Removes the marks whose `kept_until` has passed.
    void forget_old(Instant now);

    const std::vector<EndpointMark>& all() const { return marks_; }

    // Returns the endpoints to avoid at `now`, oldest mark first. The order is the same for all members. An
    // endpoint with concurrent marks may appear more than once.
    std::vector<std::string> avoided(Instant now) const;

    // Returns a hash that is equal for members that hold the same marks.
    std::uint64_t digest() const;

  private:
    std::vector<EndpointMark> marks_;
};

}  // namespace outrider::swim
