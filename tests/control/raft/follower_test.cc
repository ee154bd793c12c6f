// Tests a follower with appends that Raft permits, but that the scripts cannot get a leader to send.
#include <chrono>
#include <cstdint>
#include <memory>

#include <gtest/gtest.h>

#include "control/raft/core.h"

namespace outrider::raft::follower_test {
namespace {

constexpr NodeId kDeposed{1};
constexpr NodeId kSelf{2};
constexpr NodeId kLeader{3};
constexpr Instant kNow{std::chrono::seconds(100)};

Entry noop(std::uint64_t index, std::uint64_t term) {
    return {.term = {term}, .index = {index}};
}

TEST(Follower, CommitsOnlyTheEntriesThatAnAppendHasVerified) {
    Configuration founders;
    for (const NodeId id : {kDeposed, kSelf, kLeader})
        founders.members.push_back({.id = id, .voter = true, .address = ""});
    const SnapshotMeta empty{{}, {}, std::make_shared<const Configuration>(founders)};
    Core core(Start{kSelf, 1, Options{}, {}, empty, {}}, kNow);
    const auto receive = [&](NodeId from, Term term, const AppendRequest& request) {
        const Effects effects = core.step(kNow, Message{from, kSelf, term, request});
        if (effects.write) core.step(kNow, Persisted{*effects.write});
    };

    receive(kDeposed, {1}, {.entries = {noop(1, 1), noop(2, 1), noop(3, 1)}});
    ASSERT_EQ(core.log().last_index().value, 3u);

    // The new leader has committed a different entry at index 3, but these appends end before that index.
    receive(kLeader, {2}, {.prev_index = {1}, .prev_term = {1}, .commit = {3}});
    ASSERT_EQ(core.commit_index().value, 1u);
    receive(kLeader, {2}, {.prev_index = {1}, .prev_term = {1}, .entries = {noop(2, 1)}, .commit = {3}});
    ASSERT_EQ(core.commit_index().value, 2u);

    receive(kLeader, {2}, {.prev_index = {2}, .prev_term = {1}, .entries = {noop(3, 2)}, .commit = {3}});
    EXPECT_EQ(core.commit_index().value, 3u);
    EXPECT_EQ(core.log().at({3}).term.value, 2u);
}

}  // namespace
}  // namespace outrider::raft::follower_test
