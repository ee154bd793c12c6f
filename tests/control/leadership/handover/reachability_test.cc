#include "control/leadership/handover/reachability.h"

#include <algorithm>
#include <iterator>
#include <set>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::leadership::reachability_test {
namespace {

using namespace std::chrono_literals;
using Outcome = Reachability::Outcome;
using Kind = Reachability::Problem::Kind;
using testing::ElementsAre;
using testing::IsEmpty;

constexpr Duration kLease = 3s;
constexpr Duration kStep = kLease / 10;
enum Backend : std::uint8_t { kMembers, kControlPlane, kPartitions, kKubernetes };

// Members exchange statuses without delay. A probe over a cut link ends at its timeout.
struct Group {
    struct Member {
        Reachability reachability;
        std::set<std::string> knows{"a"};  // the leaders it knows
        bool may_lead = true, runs = true, hears = true;
        std::map<std::string, Instant> timeouts{};
    };
    struct StepDown {
        std::string from, to;
        Instant at{};
    };

    explicit Group(Backend backend, std::string_view names = "abc") {
        for (const char letter : names) {
            const std::string name(1, letter);
            members.emplace(name, Member{Reachability({name, kLease, backend == kMembers,
                                                       backend == kPartitions, backend != kKubernetes})});
            members.at(name).hears = backend != kKubernetes;
        }
    }
    void elect(const std::set<std::string>& now_leading) {
        leaders = now_leading;
        for (auto& [name, member] : members)
            member.knows = leaders;
    }
    void cut_off(const std::string& to) {
        for (const auto& [from, member] : members)
            cut.emplace(from, to);
    }
    MemberStatuses statuses_for(const std::string& self) const {
        MemberStatuses out;
        for (const auto& [name, member] : members) {
            if (name == self || !member.runs) continue;
            out[name].reach = member.reachability.status();
            out[name].reach.port = 8080;
            out[name].may_lead = member.may_lead && !out[name].reach.ineligible;
        }
        return out;
    }
    void step(const std::string& name, Member& member) {
        std::erase_if(member.timeouts, [&](const auto& probe) {
            if (now >= probe.second) member.reachability.on_probe(probe.first, Outcome::kFailed, now);
            return now >= probe.second;
        });
        Reachability::Elections elections{.leads = member.knows.contains(name)};
        std::remove_copy(member.knows.begin(), member.knows.end(), std::back_inserter(elections.leaders),
                         name);
        const auto effects =
            member.reachability.step(elections, member.hears ? statuses_for(name) : MemberStatuses{}, now);
        if (effects.step_down_for) step_downs.push_back({name, *effects.step_down_for, now});
        for (const std::string& to : effects.probe) {
            ++probes;
            const Outcome outcome = refusing == to         ? Outcome::kRefused
                                    : leaders.contains(to) ? Outcome::kLeads
                                                           : Outcome::kReached;
            if (cut.contains({name, to}) || !members.at(to).runs) {
                member.timeouts[to] = now + probe_timeout(kLease);
            } else {
                member.reachability.on_probe(to, outcome, now);
            }
        }
    }
    void run(Duration time) {
        for (const Instant end = now + time; now < end; now += kStep) {
            for (auto& [name, member] : members) {
                if (member.runs) step(name, member);
            }
        }
    }
    // Runs until a leader steps down, and returns the elapsed time.
    Duration run_until_step_down() {
        const Instant began = now;
        for (const std::size_t before = step_downs.size();
             step_downs.size() == before && now < began + 100 * kLease;)
            run(kStep);
        return now - began;
    }
    std::string unready() const {
        std::string out;
        for (const auto& [name, member] : members) {
            if (member.runs && member.reachability.problem() && member.reachability.problem()->unready)
                out += name;
        }
        return out;
    }
    Reachability& operator[](const std::string& name) { return members.at(name).reachability; }

    Instant now = Instant{} + 1h;
    std::map<std::string, Member> members;
    std::set<std::string> leaders{"a"};
    std::set<std::pair<std::string, std::string>> cut;  // from, to
    std::string refusing;
    std::vector<StepDown> step_downs;
    int probes = 0;
};

class EachBackend : public testing::TestWithParam<Backend> {};
INSTANTIATE_TEST_SUITE_P(Reachability, EachBackend, testing::Values(kMembers, kControlPlane, kPartitions));

TEST_P(EachBackend, HealthyGroupProbesOnlyItsLeaderAndKeepsItsStatuses) {
    Group group(GetParam());
    group.run(kStep);
    const MemberStatuses before = group.statuses_for("");
    group.run(10 * kLease);
    EXPECT_EQ(group.statuses_for(""), before);
    EXPECT_LE(group.probes, 2 * 31);
    EXPECT_EQ(group.unready(), "");
}

TEST_P(EachBackend, AnUnreachableLeaderStepsDownForTheMemberThatMostReach) {
    Group group(GetParam());
    group.cut_off("a");
    group.cut.emplace("c", "b");
    const Duration took = group.run_until_step_down();
    EXPECT_GT(took, kLease);
    EXPECT_LT(took, 3 * kLease);
    ASSERT_EQ(group.step_downs.size(), 1u);
    EXPECT_EQ(group.step_downs[0].to, "c");
    group.elect({"c"});
    group.run(kStep);
    EXPECT_EQ(group.unready(), "");
}

TEST_P(EachBackend, ALeaderStaysWhileOneMemberReachesItAndOnlyTheOtherIsUnready) {
    Group group(GetParam());
    group.cut.emplace("b", "a");
    group.run(kLease);
    EXPECT_EQ(group.unready(), "") << "not before a whole lease";
    group.run(10 * kLease);
    EXPECT_THAT(group.step_downs, IsEmpty());
    EXPECT_EQ(group.unready(), "b");
    EXPECT_THAT(group["a"].reporters(), ElementsAre("b"));
    group.cut.clear();
    group.run(kLease);
    EXPECT_EQ(group.unready(), "");
    EXPECT_THAT(group["a"].reporters(), IsEmpty());
}

TEST_P(EachBackend, LeaderStaysWhenNoMemberReports) {
    Group group(GetParam());
    group.cut_off("a");
    group.members.at("a").hears = false;
    group.run(10 * kLease);
    EXPECT_THAT(group.step_downs, IsEmpty());
}

TEST_P(EachBackend, ALeaderStaysUnlessAMemberIsReachedAndMayLead) {
    Group group(GetParam());
    group.cut_off("a");
    group.cut_off("b");
    group.members.at("c").may_lead = false;
    group.run(10 * kLease);
    EXPECT_THAT(group.step_downs, IsEmpty());
    group.members.at("c").may_lead = true;
    group.run_until_step_down();
    EXPECT_EQ(group.step_downs.at(0).to, "c");
}

TEST_P(EachBackend, ADeadMemberDoesNotKeepAnUnreachableLeader) {
    Group group(GetParam());
    group.cut_off("a");
    group.members.at("b").runs = false;
    group.run_until_step_down();
    EXPECT_EQ(group.step_downs.at(0).to, "c");
}

TEST_P(EachBackend, ADeadLeaderMakesNoMemberUnready) {
    Group group(GetParam());
    group.run(kLease);
    group.members.at("a").runs = false;
    for (int i = 0; i < 100; ++i) {
        // If the control plane is down too, the dead leader's name stays in place.
        if (i == 10 && GetParam() == kMembers) group.elect({});
        group.run(kStep);
        EXPECT_EQ(group.unready(), "") << i;
    }
}

TEST_P(EachBackend, RefusedMemberIsUnreadyAndDoesNotLead) {
    Group group(GetParam());
    group.refusing = "a";
    group.run(10 * kLease);
    EXPECT_EQ(group.unready(), "bc");
    EXPECT_EQ(group["b"].problem()->kind, Kind::kRefused);
    EXPECT_THAT(group.step_downs, IsEmpty());
}

TEST(Reachability, WithALeaseAMemberNamesAnUnreachableLeaderAndStaysReady) {
    Group group(kKubernetes);
    group.cut.emplace("b", "a");
    group.run(kLease);
    EXPECT_FALSE(group["b"].problem());
    group.run(kLease);
    EXPECT_EQ(group["b"].problem().value().kind, Kind::kUnreachable);
    EXPECT_FALSE(group["c"].problem());
    EXPECT_EQ(group.unready(), "");
    group.cut.clear();
    group.run(kLease);
    EXPECT_FALSE(group["b"].problem());
}

TEST(Reachability, StepDownBackoffDoublesToACapAndResets) {
    Group group(kMembers);
    group.cut_off("a");
    const Duration first = group.run_until_step_down();
    for (const int leases : {1, 2, 4, 8, 16, 32, 32}) {
        const Duration took = group.run_until_step_down();
        EXPECT_GE(took, leases * kLease);
        EXPECT_LT(took, (leases + 1) * kLease);
    }
    group.cut.clear();
    group.run(200 * kLease);
    group.cut_off("a");
    EXPECT_LT(group.run_until_step_down(), first + kLease);
}

TEST(Reachability, ResponsesToForwardedRequestsOutweighFailedProbes) {
    Group group(kMembers);
    group.cut_off("a");
    for (int i = 0; i < 10; ++i) {
        group["b"].on_response("a", group.now);
        group.run(kLease);
    }
    EXPECT_EQ(group.unready(), "c");
    EXPECT_THAT(group.step_downs, IsEmpty());
}

TEST(Reachability, AProbeThatTimesOutInAPauseIsNoReport) {
    Group group(kMembers);
    group.cut_off("a");
    group.run(kStep);
    group.cut.clear();
    group.now += 10 * kLease;
    group.run(kStep);
    EXPECT_TRUE(group["b"].status().unreachable.empty());
}

TEST(Reachability, AMemberThatDoesNotHearTheLeaderOfTheOthersIsUnready) {
    Group group(kMembers);
    group.cut_off("a");
    group.cut.erase({"c", "a"});
    group.members.at("b").knows = {};
    group.run(kLease);
    EXPECT_EQ(group.unready(), "");
    group.run(kLease);
    EXPECT_EQ(group.unready(), "b");
    EXPECT_EQ(group["b"].problem()->kind, Kind::kUnheard);
    group.elect({});
    group.run(2 * kStep);
    EXPECT_EQ(group.unready(), "");
}

TEST(Reachability, AMemberThatMissedAChangeInTheControlPlaneIsUnready) {
    Group group(kControlPlane);
    group.run(kLease);
    group.elect({"c"});
    group.members.at("b").knows = {"a"};
    group.run(3 * kLease);
    EXPECT_EQ(group.unready(), "b");
    EXPECT_EQ(group["b"].problem()->leader, "c");
    group.elect({"c"});
    group.run(kStep);
    EXPECT_EQ(group.unready(), "");
}

TEST(Reachability, PartitionLeaderBacksOffUntilReachableOrNeeded) {
    for (const bool needed : {false, true}) {
        Group group(kPartitions);
        group.elect({"a", "b", "c"});
        group.cut_off("a");
        group.run_until_step_down();
        group.elect({"b", "c"});
        group.run(100 * kLease);
        EXPECT_TRUE(group["a"].status().ineligible);
        EXPECT_EQ(group.unready(), "");
        if (needed) {
            group.members.at("b").may_lead = group.members.at("c").may_lead = false;
        } else {
            group.cut.clear();
        }
        group.run(2 * kLease);
        EXPECT_FALSE(group["a"].status().ineligible);
    }
}

TEST(Reachability, LeadersOfPartitionsStayReadyIfEachMissesAnother) {
    Group group(kPartitions, "ab");
    group.elect({"a", "b"});
    group.cut = {{"a", "b"}, {"b", "a"}};
    group.run(10 * kLease);
    EXPECT_TRUE(group["a"].problem());
    EXPECT_EQ(group.unready(), "");
    EXPECT_THAT(group.step_downs, IsEmpty());
}

TEST(Reachability, FullStatusRoundTripsAndLargerOneIsRefused) {
    MemberStatus status;
    status.reach = {
        .host = std::string(45, 'f'), .port = 65535, .leader = std::string(64, 'l'), .ineligible = true};
    for (int i = 0; i < 100; ++i) {
        status.reach.unreachable.insert("u" + std::to_string(i));
        status.reach.reporters.insert("r" + std::to_string(i));
        status.reach.reached.insert("s" + std::to_string(i));
    }
    EXPECT_EQ(decode_status(encode(status)), status);
    status.reach.reached.hashes.push_back(1);
    EXPECT_FALSE(decode_status(encode(status)));
}

}  // namespace
}  // namespace outrider::leadership::reachability_test
