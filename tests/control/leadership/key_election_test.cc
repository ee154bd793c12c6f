// Tests what the simulation (tests/sim/sim_leader_keys.cc) does not cover: which requests the control plane
// gets, how often, and how long a planned handover takes.
#include "control/leadership/key_election.h"

#include <algorithm>
#include <functional>
#include <map>

#include <gtest/gtest.h>

namespace outrider::leadership::key_election_test {
namespace {

using namespace std::chrono_literals;
using Kind = Request::Kind;

constexpr Duration kLease = 5s;
constexpr Duration kReplyDelay = 5ms;
constexpr const char* kNames[] = {"read", "grant", "renew", "take", "revoke"};

// Runs members on a shared clock, with a control plane that notifies all of them when `leader` changes.
// Leases end only when they are revoked.
class Group {
  public:
    Group() {
        for (const char* name : {"a", "b", "c"}) {
            const KeyElection::Settings settings{name, "host-" + std::string(name), 8080, kLease, {}, kLease};
            members_.try_emplace(name, settings, static_cast<std::uint64_t>(name[0]), now);
            members_.at(name).set_healthy(true, now);
        }
    }
    KeyElection& operator[](const std::string& name) { return members_.at(name); }

    void run(Duration time) {
        for (const Instant end = now + time; now < end; now += 1ms) {
            for (; !due_.empty() && due_.begin()->first <= now; due_.erase(due_.begin()))
                due_.begin()->second();
            for (auto& [name, member] : members_) {
                if (member.wake_at() <= now) member.on_time(now, wall());
                for (const Request& request : member.take_requests()) {
                    asked[name].push_back(kNames[static_cast<int>(request.kind)]);
                    due_.emplace(now + kReplyDelay, [this, &to = member, request] { reply(to, request); });
                }
            }
        }
    }
    // Waits up to `timeout` for a leader, and returns its name.
    std::string await_leader(Duration timeout) {
        for (const Instant end = now + timeout; now <= end; run(1ms)) {
            for (const auto& [name, member] : members_)
                if (member.own_term(now)) return name;
        }
        return "none";
    }

    Instant now{100s};
    bool refuses_writes = false;
    std::map<std::string, std::vector<std::string>> asked;

  private:
    WallTime wall() const { return {now.time_since_epoch().count() / 1000}; }

    void reply(KeyElection& to, const Request& request) {
        switch (request.kind) {
            case Kind::kRead:
                return to.on_keys(request.round, keys_, now, wall());
            case Kind::kGrant:
            case Kind::kRenew:
                return to.on_leased(request.round, true, now);
            case Kind::kTake: {
                if (refuses_writes) return to.on_refused(request.round, now);
                const bool written = !keys_.leader && keys_.token_revision == request.token_revision;
                if (written)
                    change({request.leader, request.lease, request.leader.token, keys_.token_revision + 1});
                return to.on_taken(request.round, written, now);
            }
            case Kind::kRevoke:
                if (keys_.lease == request.lease) change({{}, 0, keys_.token, keys_.token_revision});
        }
    }
    void change(const Keys& keys) {
        keys_ = keys;
        for (auto& [name, member] : members_)
            due_.emplace(now + kReplyDelay,
                         [this, &to = member, keys] { to.on_watch_event(keys.leader, keys.lease, now); });
    }

    std::map<std::string, KeyElection> members_;
    std::multimap<Instant, std::function<void()>> due_;
    Keys keys_;
};

using Names = std::vector<std::string>;

TEST(KeyElection, CampaignsOnlyWhileItIsEligible) {
    Group group;
    for (const char* name : {"a", "b", "c"})
        group[name].set_may_campaign(false, group.now);
    EXPECT_EQ(group.await_leader(kLease + 1s), "none");
    group["b"].set_may_campaign(true, group.now);
    EXPECT_EQ(group.await_leader(300ms), "b");
    group["b"].set_may_campaign(false, group.now);
    group.run(3 * kLease);
    EXPECT_EQ(group["b"].state(), State::kLeading);
}

TEST(KeyElection, ReadsTheKeysBeforeItTakesLeadership) {
    Group group;
    const std::string leader = group.await_leader(300ms);
    ASSERT_NE(leader, "none");
    EXPECT_EQ(group.asked[leader], (Names{"read", "grant", "take"}));
}

TEST(KeyElection, ALeaderRenewsThreeTimesALeaseAndAFollowerReadsOnce) {
    Group group;
    const std::string leader = group.await_leader(300ms);
    ASSERT_NE(leader, "none");
    group.run(1s);
    const Token token = group[leader].own_term(group.now)->token;
    group.asked.clear();
    group.run(12 * kLease);
    EXPECT_EQ(group[leader].own_term(group.now)->token, token);
    for (const char* name : {"a", "b", "c"}) {
        const Names& asked = group.asked[name];
        const auto renewals = std::count(asked.begin(), asked.end(), "renew");
        const auto reads = std::count(asked.begin(), asked.end(), "read");
        EXPECT_EQ(asked.size(), static_cast<std::size_t>(renewals + reads)) << name;
        EXPECT_NEAR(static_cast<double>(renewals), name == leader ? 36 : 0, 1) << name;
        EXPECT_NEAR(static_cast<double>(reads), name == leader ? 36 : 12, 1) << name;
    }
}

TEST(KeyElection, PlannedHandoverTakesLessThan300Ms) {
    Group group;
    std::string leader = group.await_leader(300ms);
    for (int i = 0; i < 20; ++i) {
        ASSERT_NE(leader, "none");
        group.run(2s);
        const Token token = group[leader].own_term(group.now)->token;
        ASSERT_TRUE(group[leader].transfer(group.now));
        group.run(2 * kLease);
        EXPECT_EQ(group[leader].state(), State::kReleasing);
        EXPECT_TRUE(group[leader].own_term(group.now)) << "it renews while requests are in flight";
        group.asked.clear();
        group[leader].on_quiesced(group.now);
        EXPECT_FALSE(group[leader].own_term(group.now));
        const std::string next = group.await_leader(300ms);
        ASSERT_NE(next, "none");
        EXPECT_NE(next, leader);
        EXPECT_GT(group[next].own_term(group.now)->token, token);
        EXPECT_EQ(group.asked[leader].at(0), "revoke");
        leader = next;
    }
}

TEST(KeyElection, AFollowerLearnsOfTheNextLeaderAtOnce) {
    Group group;
    const std::string leader = group.await_leader(300ms);
    ASSERT_NE(leader, "none");
    group.run(1s);
    group[leader].drain(group.now);
    group[leader].on_quiesced(group.now);
    const std::string next = group.await_leader(300ms);
    ASSERT_NE(next, "none");
    group.run(50ms);
    for (const char* name : {"a", "b", "c"}) {
        const auto known = group[name].leader(group.now);
        ASSERT_TRUE(known) << name;
        EXPECT_EQ(known->name, next) << name;
        EXPECT_EQ(known->host, "host-" + next);
        EXPECT_EQ(known->port, 8080);
    }
}

TEST(KeyElection, AResponseDoesNotReviveAnExpiredLeadership) {
    Group group;
    const std::string leader = group.await_leader(300ms);
    ASSERT_NE(leader, "none");
    KeyElection& process = group[leader];
    const Leader own_term = *process.own_term(group.now);
    process.on_time(group.now + kLease / 2, {});
    const Request renewal = process.take_requests().at(0);
    process.on_leased(renewal.round, true, own_term.until - 1ms);
    ASSERT_EQ(process.take_requests().at(0).kind, Kind::kRead);
    // The process stalled, and the response arrives before on_time().
    process.on_keys(renewal.round, {own_term, renewal.lease, own_term.token, 1}, own_term.until, {});
    EXPECT_FALSE(process.own_term(own_term.until));
    const auto requests = process.take_requests();
    ASSERT_EQ(requests.size(), 1u);
    EXPECT_EQ(requests[0].kind, Kind::kRevoke);
    EXPECT_EQ(requests[0].lease, renewal.lease);
}

TEST(KeyElection, BacksOffWhileTheControlPlaneServesReadsAndRefusesWrites) {
    Group group;
    group.refuses_writes = true;
    group.run(10s);
    EXPECT_LT(std::count(group.asked["a"].begin(), group.asked["a"].end(), "take"), 40);
    EXPECT_EQ(std::count(group.asked["a"].begin(), group.asked["a"].end(), "renew"), 0);
    group.refuses_writes = false;
    EXPECT_NE(group.await_leader(1s), "none");
}

TEST(KeyElection, ATokenFromAWatchEventSurvivesTheControlPlaneData) {
    const Instant now{100s};
    KeyElection member({"a", "host-a", 8080, kLease, {}, kLease}, 1, now);
    member.set_healthy(true, now);
    member.on_watch_event(Leader{"b", "host-b", 8080, 77, {}, {}}, 5, now);
    member.on_time(now + kLease, {});
    const std::uint64_t round = member.take_requests().at(0).round;
    member.on_keys(round, {}, now + kLease, {});
    member.on_leased(round, true, now + kLease);
    EXPECT_EQ(member.take_requests().back().leader.token, 78u);
}

}  // namespace
}  // namespace outrider::leadership::key_election_test
