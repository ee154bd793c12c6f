// Holds the part of a member's status that says whose guarded listeners it reaches; see reachability.h.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::leadership {

// Names a few members by 32-bit hashes, because names are long and a status is small.
struct MemberSet {
    static constexpr std::size_t kSizeMax = 24;

    // Does nothing if the set is full.
    void insert(std::string_view member);
    bool contains(std::string_view member) const;
    bool empty() const { return hashes.empty(); }
    friend bool operator==(const MemberSet&, const MemberSet&) = default;

    std::vector<std::uint32_t> hashes{};
};

struct ReachStatus {
    // These name this member's guarded listener, as in Leader. Port 0: the member has none.
    std::string host{};
    std::uint16_t port = 0;
    // Names the leader whose renewals this member hears. It is empty with a quorum.
    std::string leader{};
    // Names the leaders that this member has failed to reach for a whole lease.
    MemberSet unreachable{};
    // A leader acknowledges the members that report it as unreachable.
    MemberSet reporters{};
    // Names the members that this one reaches, among the possible successors and those that are aside.
    MemberSet reached{};
    // True while this member takes no partitions, because no member reached it.
    bool aside = false;
    friend bool operator==(const ReachStatus&, const ReachStatus&) = default;
};

}  // namespace outrider::leadership
