// Holds the living members in the order of their ids. Pure.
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
    const Member* find(Id id) const;
    // Counts the members before `id`.
    std::size_t index_of(Id id) const;
    // The index wraps around. The ring must not be empty.
    const Member& at(std::size_t index) const;
    template <typename F>
    void for_each(F&& visit) const {
        for (const auto& arc : arcs_) {
            for (const Member& member : *arc)
                visit(member);
        }
    }

    void put(Member member);
    void erase(Id id);

  private:
    using Arc = std::vector<Member>;
    static std::size_t arc_of(Id id) { return id.high >> 57; }
    std::size_t index_in_arc(Id id) const;
    Arc& own_arc(Id id);

    std::array<std::shared_ptr<Arc>, 128> arcs_;
    std::size_t size_ = 0;
    std::uint64_t digest_ = 0;
};

}  // namespace outrider::swim
