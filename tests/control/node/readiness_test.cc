#include "control/node/readiness.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::node::readiness_test {
namespace {

using namespace std::chrono_literals;
using testing::HasSubstr;

constexpr raft::NodeId kA{1}, kB{2}, kC{3};
using Ids = std::vector<raft::NodeId>;

// Node a has started. It is connected to the leader b, which can reach c. Node a has no connection to c.
class StartedNode : public testing::Test {
  protected:
    Contacts::Voter& b() { return contacts_.voters[1]; }
    Contacts::Voter& c() { return contacts_.voters[2]; }
    std::string obstacle() const { return readiness_.obstacle(now_, contacts_); }
    std::string caught_up() {
        readiness_.on_caught_up(contacts_);
        return obstacle();
    }
    void become_ready() {
        c().two_way = true;
        ASSERT_EQ(caught_up(), "");
    }
    void lose_leader() {
        b().two_way = false;
        contacts_.leader = raft::kNoNode;
        contacts_.leader_lost_at = now_;
    }

    Instant now_ = Instant{} + 1h;
    Readiness readiness_{500ms};
    Contacts contacts_{.self = kA,
                       .leader = kB,
                       .voters = {{.id = kA, .name = "a", .two_way = true},
                                  {.id = kB, .name = "b", .two_way = true, .hears = Ids{kA, kB, kC}},
                                  {kC, "c"}}};
};

TEST_F(StartedNode, WaitsUntilItHasCaughtUp) {
    c().two_way = true;
    EXPECT_EQ(obstacle(), "catching up with the leader");
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, WaitsForAVoterThatTheLeaderHearsHoweverLongItTakes) {
    EXPECT_THAT(caught_up(), HasSubstr("with c, which b can reach"));
    now_ += 24h;
    EXPECT_THAT(caught_up(), HasSubstr("with c, which b can reach"));
    c().two_way = true;
    EXPECT_EQ(obstacle(), "catching up with the leader");
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, DoesNotWaitForADeadVoterOrForALearner) {
    b().hears = Ids{kA, kB, raft::NodeId{4}};
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, WaitsForTheLeadersResponse) {
    b().hears.reset();
    caught_up();
    now_ += 24h;
    EXPECT_THAT(caught_up(), HasSubstr("b has not reported"));
}

TEST_F(StartedNode, IsNotReadyWithoutALeaderOrAConnectionWithIt) {
    c().two_way = true;
    b().two_way = false;
    EXPECT_THAT(caught_up(), HasSubstr("with the leader b"));
    lose_leader();
    EXPECT_EQ(caught_up(), "no leader is known");
}

TEST_F(StartedNode, LeaderNeedsTheVotersThatItsFollowersHear) {
    contacts_.leader = kA;
    EXPECT_THAT(caught_up(), HasSubstr("with c, which b can reach"));
    b().hears = Ids{kA, kB};
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, SingleNodeIsReady) {
    contacts_.leader = kA;
    contacts_.voters.resize(1);
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, LearnerNeedsTheSameVoters) {
    contacts_.voters.erase(contacts_.voters.begin());
    EXPECT_THAT(caught_up(), HasSubstr("with c"));
    contacts_.voters.back().two_way = true;
    EXPECT_EQ(caught_up(), "");
}

TEST_F(StartedNode, NeedsNoResponseIfItTalksWithEveryVoter) {
    b() = {.id = kB, .name = "b", .two_way = true};
    become_ready();
}

TEST_F(StartedNode, StaysReadyWhenItLosesAFollower) {
    become_ready();
    c().two_way = false;
    now_ += 24h;
    EXPECT_EQ(obstacle(), "");
}

TEST_F(StartedNode, StaysReadyDuringAnElectionThatCanSucceed) {
    become_ready();
    lose_leader();
    now_ += Readiness::kElectionsMax * 500ms - 1ms;
    EXPECT_EQ(obstacle(), "");
    now_ += 1ms;
    EXPECT_EQ(obstacle(), "no leader is known");
}

TEST_F(StartedNode, IsUnreadyOnlyWhileTheMajorityIsLost) {
    become_ready();
    lose_leader();
    c().two_way = false;
    EXPECT_EQ(obstacle(), "no leader is known");
    contacts_.leader = kB;
    b().two_way = true;
    EXPECT_EQ(obstacle(), "");
}

}  // namespace
}  // namespace outrider::node::readiness_test
