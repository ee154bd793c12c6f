#include "control/node/peers/bootstrap.h"

#include <gtest/gtest.h>

namespace outrider::node::bootstrap_test {
namespace {

raft::Configuration founders(std::uint64_t count) {
    raft::Configuration out;
    for (std::uint64_t i = 1; i <= count; ++i)
        out.members.push_back({.id = {i}, .voter = true, .address = "n" + std::to_string(i) + "=h:1"});
    return out;
}

Identity identity(std::uint64_t count) {
    return {11, {1}, "n1", "", std::make_shared<const raft::Configuration>(founders(count))};
}

LogReplay::State nothing(const Identity& of) {
    LogReplay::State out;
    out.identity = of;
    out.snapshot = {{}, {}, of.founders};
    return out;
}

TEST(Bootstrap, IsNeededOnlyWithAnInitialConfiguration) {
    const Identity three = identity(3);
    EXPECT_TRUE(needs_bootstrap(three, nothing(three)));
    LogReplay::State restored = nothing(three);  // restored from a backup
    restored.snapshot.index = {70};
    restored.snapshot.term = {4};
    restored.hard_state = {{4}, raft::kNoNode};
    EXPECT_TRUE(needs_bootstrap(three, restored));
}

TEST(Bootstrap, IsOverWithTheFirstVoteOrEntry) {
    const Identity three = identity(3);
    LogReplay::State voted = nothing(three);
    voted.hard_state = {{1}, {2}};
    EXPECT_FALSE(needs_bootstrap(three, voted));
    LogReplay::State heard = nothing(three);
    heard.hard_state = {{1}, raft::kNoNode};
    EXPECT_FALSE(needs_bootstrap(three, heard));
    LogReplay::State written = nothing(three);
    written.entries.resize(1);
    EXPECT_FALSE(needs_bootstrap(three, written));
}

TEST(Bootstrap, IsSkippedForSingleOrJoiningNode) {
    const Identity alone = identity(1);
    EXPECT_FALSE(needs_bootstrap(alone, nothing(alone)));
    const Identity joined = identity(0);
    EXPECT_FALSE(needs_bootstrap(joined, nothing(joined)));
}

TEST(Bootstrap, WaitsUntilEachOtherHasBeenAsked) {
    Bootstrap three(founders(3), {1});
    EXPECT_FALSE(three.done());
    three.accepted_by({2});
    EXPECT_FALSE(three.done());  // the third might still object
    three.not_reached({3});
    EXPECT_TRUE(three.done());
}

TEST(Bootstrap, NeedsAcceptanceByAMajority) {
    Bootstrap five(founders(5), {1});
    for (const std::uint64_t away : {3, 4, 5})
        five.not_reached({away});
    five.accepted_by({2});
    five.accepted_by({2});
    EXPECT_FALSE(five.done());
    five.accepted_by({4});  // reachable on the second try
    EXPECT_TRUE(five.done());
}

TEST(Bootstrap, DoesNotCompleteWhileNoPeerIsReachable) {
    Bootstrap two(founders(2), {1});
    two.not_reached({2});
    EXPECT_FALSE(two.done());
    two.accepted_by({2});
    EXPECT_TRUE(two.done());
}

TEST(Bootstrap, CountsMembersThatCameLater) {
    Bootstrap three(founders(3), {1});
    three.not_reached({2});
    three.not_reached({3});
    three.accepted_by({9});  // both others have been replaced
    EXPECT_TRUE(three.done());
}

}  // namespace
}  // namespace outrider::node::bootstrap_test
