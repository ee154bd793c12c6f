// Holds the marks that operators have put on endpoints, and decides which endpoints are avoided. Pure.
//
// Marks carry dotted version vectors (Preguica et al., 2010): a mark replaces exactly those that its author
// had seen.
//
// Invariants:
//   * Members that received the same marks hold the same marks, whatever the order of arrival.
//   * Concurrent marks all stay, and one `avoid` among them wins.
//   * A mark is kept as long as those that it replaced, so a partitioned member cannot bring them back.
#pragma once

#include <string>
#include <vector>

#include "control/swim/message.h"

namespace outrider::swim {

class Marks {
  public:
    // Completes a new mark, whose only version is its own: the result replaces all marks of its endpoint.
    Mark successor(Mark mark) const;
    // Returns false for a known, replaced or expired mark, and when kMarksMax others are held.
    bool take(const Mark& mark, Instant now);
    void forget_old(Instant now);

    const std::vector<Mark>& all() const { return marks_; }
    // Lists the endpoints by the age of their marks, oldest first. The order is the same for all members.
    std::vector<std::string> avoided(Instant now) const;
    std::uint64_t digest() const;

  private:
    std::vector<Mark> marks_;
};

}  // namespace outrider::swim
