#include "proxy/discovery/roster.h"

#include <gtest/gtest.h>

namespace outrider::proxy::roster_test {
namespace {

// Each letter is a replica, and an uppercase letter is one that is not ready. Returns the endpoints.
std::string update(InstanceRoster& roster, int second, const std::string& listed,
                   const std::string& failing = "") {
    Instances instances;
    for (const char letter : listed)
        instances[std::string(1, static_cast<char>(letter | 0x20))] = letter >= 'a';
    std::set<std::string> failed;
    for (const char letter : failing)
        failed.emplace(1, letter);
    roster.update(Instant(std::chrono::seconds(second)), instances, failed);
    std::string out;
    for (const std::string& endpoint : roster.endpoints())
        out += endpoint;
    return out;
}

TEST(Roster, UnreadyReplicasAreRemovedAtOnce) {
    InstanceRoster roster;
    EXPECT_EQ(update(roster, 0, "abcD"), "abc");
    EXPECT_EQ(update(roster, 1, "ABC"), "");
    EXPECT_EQ(update(roster, 2, ""), "");
}

TEST(Roster, LossesOneByOneRemoveHalfWithinAMinute) {
    InstanceRoster roster;
    update(roster, 0, "abcdef");
    EXPECT_EQ(update(roster, 1, "bcdef"), "bcdef");
    EXPECT_EQ(update(roster, 2, "def"), "def");
    EXPECT_EQ(update(roster, 59, "ef"), "def");
    EXPECT_EQ(update(roster, 62, "ef"), "ef");
}

TEST(Roster, SparedEndpointsGoWhenTheyFail) {
    InstanceRoster roster;
    update(roster, 0, "abcdef");
    EXPECT_EQ(update(roster, 1, ""), "def");
    EXPECT_EQ(update(roster, 600, ""), "def");
    EXPECT_EQ(roster.retained(), 3u);
    EXPECT_EQ(update(roster, 601, "", "e"), "df");
    EXPECT_EQ(update(roster, 602, "", "df"), "");
    EXPECT_EQ(update(roster, 603, "a", "f"), "a");
}

TEST(Roster, TheEndpointThatWorksIsSpared) {
    InstanceRoster roster;
    update(roster, 0, "ab");
    EXPECT_EQ(update(roster, 1, "", "b"), "a");
}

TEST(Roster, AListedEndpointStaysThoughItFails) {
    InstanceRoster roster;
    EXPECT_EQ(update(roster, 0, "ab", "a"), "ab");
}

TEST(Roster, ASuccessorReplacesASparedEndpoint) {
    InstanceRoster roster;
    update(roster, 0, "a");
    EXPECT_EQ(update(roster, 1, ""), "a");
    EXPECT_EQ(update(roster, 2, "b"), "b");
}

}  // namespace
}  // namespace outrider::proxy::roster_test
