// Tests which member leads which partition.
#include "control/leadership/placement.h"

#include <algorithm>

#include <gtest/gtest.h>

namespace outrider::leadership::placement_test {
namespace {

std::vector<std::string> members_of(int count) {
    std::vector<std::string> out;
    for (int i = 0; i < count; ++i)
        out.push_back("ledger-" + std::to_string(i));
    std::sort(out.begin(), out.end());
    return out;
}

std::vector<std::string> names(std::uint32_t partitions, const std::vector<std::string>& members) {
    std::vector<std::string> out;
    for (const std::uint32_t index : place_partitions(partitions, members))
        out.push_back(members[index]);
    return out;
}

TEST(Placement, EachOfTenMembersLeadsAHundredOfAThousandPartitions) {
    const std::vector<std::string> members = members_of(10);
    const std::vector<std::string> placed = names(1000, members);
    for (const std::string& member : members)
        EXPECT_EQ(std::count(placed.begin(), placed.end(), member), 100) << member;
}

TEST(Placement, AMemberThatLeavesMovesItsOwnShareAndAtMostFivePercentMore) {
    const std::vector<std::string> members = members_of(10);
    const std::vector<std::string> before = names(1000, members);
    for (const std::string& gone : members) {
        std::vector<std::string> others = members;
        std::erase(others, gone);
        const std::vector<std::string> after = names(1000, others);
        int moved = 0;
        for (std::size_t i = 0; i < before.size(); ++i)
            moved += before[i] != gone && before[i] != after[i] ? 1 : 0;
        EXPECT_LE(moved, 50) << gone;
    }
}

TEST(Placement, OneMemberLeadsAllAndMoreMembersThanPartitionsLeadOneEach) {
    EXPECT_EQ(place_partitions(4, {"a"}), (std::vector<std::uint32_t>{0, 0, 0, 0}));
    std::vector<std::uint32_t> few = place_partitions(3, members_of(9));
    std::sort(few.begin(), few.end());
    EXPECT_EQ(std::unique(few.begin(), few.end()), few.end());
}

}  // namespace
}  // namespace outrider::leadership::placement_test
