// Holds Swim's living members in the order of their ids. The last member is followed by the first. Pure.
//
// Copies share unchanged parts, so a simulation can hold 10,000 members that each know 10,000.
// put() and erase() invalidate all references to members.
#pragma once

#include <array>
#include <memory>
#include <vector>

#include "control/swim/message.h"

namespace outrider::swim {

class Ring {
  public:
    Ring();
    std::size_t size() const { return size_; }

    // Two rings with the same members at the same incarnations have the same digest.
    std::uint64_t digest() const { return digest_; }

    // Returns null if no member has this id.
    const Member* find(Id id) const;

    // Returns the number of members with a lower id. `id` need not be in the ring.
    std::size_t index_of(Id id) const;

    // Returns the member at `index` modulo size(). The ring must not be empty.
    const Member& at(std::size_t index) const;

    // Calls `visit` with each member, in order. `visit` must not change the ring.
    template <typename F>
    void for_each(F&& visit) const {
        for (const auto& arc : arcs_) {
            for (const Member& member : *arc)
                visit(member);
        }
    }

    // Adds the member, or replaces the member with the same id.
    void put(Member member);

    // Does nothing if no member has this id.
    void erase(Id id);

  private:
    // An arc holds the members whose ids begin with the same kArcBits bits. Arcs are copied on write.
    using Arc = std::vector<Member>;
    static constexpr int kArcBits = 7;

    static std::size_t arc_of(Id id) { return id.high >> (64 - kArcBits); }
    std::size_t index_in_arc(Id id) const;
    Arc& writable_arc(Id id);

    std::array<std::shared_ptr<Arc>, std::size_t{1} << kArcBits> arcs_;
    std::size_t size_ = 0;
    std::uint64_t digest_ = 0;
};

}  // namespace outrider::swim
