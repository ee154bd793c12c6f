#include "control/node/environment/identity.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::node::identity_test {
namespace {

config::ControlSettings settings(const std::string& name) {
    config::ControlSettings out;
    out.name = name;
    out.data = "/data";
    out.peers = {{"a", {"h", 1}}, {"b", {"h", 2}}, {"c", {"h", 3}}};
    return out;
}

std::string refused(const config::ControlSettings& with, const Identity& identity,
                    const raft::Configuration& known) {
    const auto checked = check_identity(with, identity, known);
    return checked ? "" : checked.error().message;
}

TEST(Identity, InitialMembersAgreeOnAllIds) {
    const Identity a = bootstrap_identity(settings("a"));
    const Identity b = bootstrap_identity(settings("b"));
    EXPECT_EQ(a.cluster_id, b.cluster_id);
    EXPECT_EQ(*a.founders, *b.founders);
    EXPECT_NE(a.node, b.node);
    EXPECT_TRUE(a.founders->voter(a.node));
    EXPECT_TRUE(a.founders->voter(b.node));
    EXPECT_EQ(a.founders->voters(), 3U);
}

TEST(Identity, AnotherListOrNameIsAnotherCluster) {
    const std::uint64_t one = cluster_id_of(settings("a"));
    config::ControlSettings list = settings("a");
    list.peers.erase("c");
    EXPECT_NE(cluster_id_of(list), one);
    config::ControlSettings named = settings("a");
    named.cluster = "blue";
    EXPECT_NE(cluster_id_of(named), one);
    EXPECT_NE(cluster_id_of(settings("a"), 7), one);
}

TEST(Identity, SingleNodeBootstrapsAClusterOfOne) {
    config::ControlSettings alone;
    alone.name = "a";
    const Identity identity = bootstrap_identity(alone);
    ASSERT_EQ(identity.founders->members.size(), 1U);
    EXPECT_EQ(identity.founders->members[0].address, "a=127.0.0.1:2380");
}

TEST(Identity, MayOpenItsOwnData) {
    const Identity a = bootstrap_identity(settings("a"));
    EXPECT_EQ(refused(settings("a"), a, *a.founders), "");
}

TEST(Identity, RefusesAnotherNodesData) {
    const Identity b = bootstrap_identity(settings("b"));
    EXPECT_THAT(refused(settings("a"), b, *b.founders), testing::HasSubstr("holds the data of node b"));
}

TEST(Identity, RefusesAnotherClustersData) {
    config::ControlSettings other = settings("a");
    other.peers = {{"a", {"x", 1}}, {"d", {"x", 2}}};
    const Identity theirs = bootstrap_identity(settings("a"));
    // The stored data has this node's name, but with a different address.
    EXPECT_THAT(refused(other, theirs, *theirs.founders), testing::HasSubstr("a is at x:1"));
    config::ControlSettings named = settings("a");
    named.cluster = "blue";
    EXPECT_THAT(refused(named, theirs, *theirs.founders), testing::HasSubstr("control.cluster"));
    raft::Configuration unknown_peers{{{.id = {9}, .voter = true, .address = "z=h:9"}}};
    EXPECT_THAT(refused(other, theirs, unknown_peers), testing::HasSubstr("a different cluster"));
}

TEST(Identity, TheListMayFollowTheMembersAndMayLagBehind) {
    const Identity a = bootstrap_identity(settings("a"));
    raft::Configuration now = *a.founders;
    std::erase_if(now.members, [](const raft::Member& m) { return m.address == "c=h:3"; });
    now.members.push_back({.id = {~std::uint64_t{0}}, .voter = true, .address = "d=h:4"});
    config::ControlSettings updated = settings("a");
    updated.peers = {{"a", {"h", 1}}, {"b", {"h", 2}}, {"d", {"h", 4}}};
    EXPECT_EQ(refused(updated, a, now), "");
    EXPECT_EQ(refused(updated, a, *a.founders), "");
    EXPECT_EQ(refused(settings("a"), a, now), "");
}

TEST(Identity, OneAddressOfAMemberIsEnough) {
    const Identity a = bootstrap_identity(settings("a"));
    config::ControlSettings file = settings("a");
    file.peers["a"] = {"h", 11};
    file.peers["b"] = {"h", 22};
    EXPECT_EQ(refused(file, a, *a.founders), "");
    file.peers["c"] = {"h", 33};
    EXPECT_THAT(refused(file, a, *a.founders),
                testing::AllOf(testing::HasSubstr("c is at h:33"), testing::HasSubstr("h:3:")));
}

TEST(Identity, TheLastNodeToMoveMayStillListTheFirstAddressesOfTheOthers) {
    const raft::Configuration known{{{.id = {1}, .voter = true, .address = "a=h:1"},
                                     {.id = {2}, .voter = true, .address = "b=h:22"},
                                     {.id = {3}, .voter = true, .address = "c=h:33"}}};
    config::ControlSettings file = settings("a");
    file.peers["a"] = {"h", 11};
    EXPECT_EQ(refused(file, bootstrap_identity(settings("a")), known), "");
}

TEST(MemberAddress, RoundTrips) {
    for (const MemberAddress& address : {MemberAddress{.name = "a", .peer = "h:1", .promote = false},
                                         MemberAddress{.name = "", .peer = "[::1]:2", .promote = true},
                                         MemberAddress{.name = "n", .peer = "h:3", .promote = true}}) {
        const MemberAddress back = parse_member_address(to_string(address));
        EXPECT_EQ(back.name, address.name);
        EXPECT_EQ(back.peer, address.peer);
        EXPECT_EQ(back.promote, address.promote);
    }
}

// Nodes store these IDs and compare them, so they must be the same in every release. The expected values are
// XXH3 hashes that were computed without this code.
TEST(Identity, IdsHaveFixedValues) {
    config::ControlSettings named = settings("a");
    named.cluster = "blue";
    EXPECT_EQ(cluster_id_of(named, /*origin=*/7), 0x76b7b3805191f190U);
    EXPECT_EQ(node_id_of(/*cluster_id=*/5, "a"), raft::NodeId{0x279ea5e9e34a4886U});
    EXPECT_EQ(added_node_id(/*cluster_id=*/5, "h:4", /*salt=*/9), raft::NodeId{0x988cbe3c149c5e9fU});
}

}  // namespace
}  // namespace outrider::node::identity_test
