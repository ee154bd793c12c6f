#include "control/leadership/handover/transfers.h"

#include <map>
#include <set>

#include <gtest/gtest.h>

namespace outrider::leadership::transfers_test {
namespace {

using namespace std::chrono_literals;

constexpr Duration kLease = 2s;

// Three members whose statuses take 10 ms to arrive. The test decides the elections, and "a" is the initial
// leader.
struct Group {
    struct Member {
        Transfers transfers;
        bool wants_to_lead = true;
        bool frozen = false;  // keeps its last status
        bool delivered = true;
        bool invited = false;
        MemberStatus status{};
        std::optional<TransferResult> result{};
        std::vector<std::string> warnings{};
    };
    std::map<std::string, Member> members;
    Instant now{100s};
    std::string leader = "a";
    Token token = 7, last_token = 7;
    bool hands_over = false;
    int handovers = 0;

    Group() {
        for (const std::string name : {"a", "b", "c"})
            members.emplace(name, Member{Transfers(name, kLease, members.size() + 1)});
        run(20ms);
    }
    Member& operator[](const std::string& name) { return members.at(name); }

    MemberStatuses others_of(const std::string& self) const {
        MemberStatuses out;
        for (const auto& [name, member] : members) {
            if (name != self) out[name] = *decode_status(encode(member.status));
        }
        return out;
    }
    Transfers::Input input(const std::string& name, const MemberStatuses& others) {
        const Member& member = members.at(name);
        return {.others = others,
                .has_statuses = true,
                .has_successor = true,
                .delivered = member.delivered,
                .wants_to_lead = member.wants_to_lead,
                .leader = leader,
                .token = token,
                .leads = leader == name,
                .hands_over = leader == name && hands_over};
    }
    void step(const std::string& name, const MemberStatuses& others) {
        Member& member = members.at(name);
        const Transfers::Decision decision = member.transfers.step(input(name, others), now);
        EXPECT_GT(member.transfers.wake_at(), now);
        if (decision.hands_over) hands_over = true, ++handovers;
        member.invited |= decision.campaigns;
        if (decision.result) member.result = decision.result;
        if (!decision.warning.empty()) member.warnings.push_back(decision.warning);
        member.status = {};
        member.status.may_lead = member.wants_to_lead;
        member.transfers.describe(member.status);
    }
    void run(Duration time) {
        for (const Instant end = now + time; now < end; now += 10ms) {
            std::map<std::string, MemberStatuses> heard;
            for (const auto& [name, member] : members)
                heard[name] = others_of(name);
            for (const auto& [name, member] : members) {
                if (!member.frozen) step(name, heard[name]);
            }
        }
    }
    void request(const std::string& at, const std::string& to, bool force = false, bool waits = true) {
        members.at(at).result =
            members.at(at).transfers.request({to, force, waits}, input(at, others_of(at)), now);
        step(at, others_of(at));
    }
    void elect(const std::string& name) {
        leader = name;
        token = name.empty() ? 0 : ++last_token;
        hands_over = false;
        run(50ms);
    }
    std::string succession_status() const {
        std::string out;
        for (const auto& [name, member] : members)
            out += member.transfers.may_campaign() ? name : "";
        return out;
    }
    std::string failure(const std::string& at) {
        return members.at(at).result ? members.at(at).result->failure : "no result";
    }
};

TEST(Transfers, OnlyTransferTargetCampaigns) {
    for (const std::string at : {"a", "b", "c"}) {
        Group group;
        group.request(at, "c");
        group.run(100ms);
        ASSERT_EQ(group.handovers, 1) << at;
        EXPECT_EQ(group["a"].transfers.accepted()->to, "c");
        EXPECT_TRUE(group["c"].invited);
        group.run(30s);  // requests finish
        EXPECT_EQ(group.succession_status(), "c");
        group.elect("");
        EXPECT_EQ(group.succession_status(), "c");
        EXPECT_FALSE(group[at].result);
        group.elect("c");
        EXPECT_EQ(group.failure(at), "");
        EXPECT_EQ(group[at].result->leader, "c");
        EXPECT_EQ(group.succession_status(), "abc");
        group.run(10s);
        EXPECT_EQ(group.handovers, 1);
        EXPECT_FALSE(group["a"].status.reply || group[at].status.transfer || group["c"].status.confirms);
    }
}

TEST(Transfers, UntargetedTransferStartsAtOnceAndAllCampaign) {
    Group group;
    group.request("a", "", false, false);
    EXPECT_EQ(group.handovers, 1);
    EXPECT_EQ(group.failure("a"), "");
    EXPECT_TRUE(group["a"].transfers.may_release(group.now));
    group.run(100ms);
    EXPECT_EQ(group.succession_status(), "abc");
}

TEST(Transfers, ATransferToTheLeaderChangesNothing) {
    Group group;
    group.request("b", "a");
    EXPECT_EQ(group.failure("b"), "");
    group.run(1s);
    EXPECT_EQ(group.handovers, 0);
}

TEST(Transfers, UnfitTargetsAreRefusedBeforeAnyHandover) {
    const auto refusal = [](const std::string& to, auto harm) {
        Group group;
        harm(group);
        group.request("b", to, true);
        group.run(3s);
        EXPECT_EQ(group.handovers, 0);
        return group.failure("b");
    };
    EXPECT_TRUE(refusal("x", [](Group&) {
                }).starts_with("this sidecar is not in contact with a member named x; known members: "));
    EXPECT_EQ(refusal("c", [](Group& g) { g["c"].frozen = true; }), "c is not responding");
    EXPECT_TRUE(refusal("c", [](Group& g) {
                    g["c"].wants_to_lead = false;
                }).starts_with("c is not eligible to lead"));
    EXPECT_TRUE(refusal("c", [](Group& g) {
                    g["c"].transfers.set_failed(true);
                }).starts_with("c is not eligible to lead"));
    EXPECT_EQ(refusal("", [](Group& g) { g["b"].wants_to_lead = g["c"].wants_to_lead = false; }),
              "no other member is eligible to lead");
}

TEST(Transfers, TargetDeathDuringHandoverDelaysElectionByASecond) {
    Group group;
    group.request("b", "c");
    group.run(100ms);
    group["c"].frozen = true;
    group.elect("");
    group.run(900ms);
    EXPECT_EQ(group.succession_status(), "c");
    group.run(100ms);
    EXPECT_EQ(group.succession_status(), "abc");
    group.elect("b");
    EXPECT_EQ(group.failure("b"), "c did not take over; b is the leader");
}

TEST(Transfers, TheReleaseWaitsABoundedTimeUntilTheOthersKnowTheTarget) {
    Group group;
    group["a"].delivered = false;
    group.request("a", "c");
    group.run(100ms);
    EXPECT_FALSE(group["a"].transfers.may_release(group.now));
    EXPECT_TRUE(group["a"].transfers.may_release(group.now + 250ms));
    group["a"].delivered = true;
    group.run(10ms);
    EXPECT_TRUE(group["a"].transfers.may_release(group.now));
}

TEST(Transfers, ResumedLeaderIgnoresACanceledRequest) {
    Group group;
    group["a"].frozen = true;
    group.request("b", "");
    const MemberStatuses late = group.others_of("a");
    group.run(3s);
    EXPECT_EQ(group.failure("b"), "the leader a is not responding");
    group.step("a", late);
    group["a"].frozen = false;
    group.run(10s);
    EXPECT_EQ(group.handovers, 0);
}

TEST(Transfers, ALateRefusalReachesTheRequesterAndTheRequestDoesNotFireAgain) {
    Group group;
    group.request("b", "c");
    group.run(100ms);
    const MemberStatuses late = group.others_of("a");
    group["a"].transfers.refuse("c lacks a write", group.now);
    group.hands_over = false;
    group.run(100ms);
    EXPECT_EQ(group.failure("b"), "c lacks a write");
    EXPECT_EQ(group.succession_status(), "abc");
    group.step("a", late);
    EXPECT_FALSE(group["a"].status.reply);
    EXPECT_EQ(group.handovers, 1);
}

TEST(Transfers, ARequestDoesNotApplyToTheNextTerm) {
    Group group;
    group.request("b", "");
    group["b"].frozen = true;
    group.elect("c");
    group.run(5s);
    EXPECT_FALSE(group["c"].status.reply);
    EXPECT_EQ(group.handovers, 0);
}

TEST(Transfers, OnlyOneOfTwoConcurrentRequestsRuns) {
    Group group;
    group.request("b", "b");
    group.request("c", "c");
    group.run(100ms);
    group.request("a", "");
    EXPECT_TRUE(group.failure("a").starts_with("a handover is in progress"));
    group.elect("b");
    group.run(5s);
    EXPECT_EQ(group.handovers, 1);
    EXPECT_EQ(group.failure("b"), "");
    EXPECT_EQ(group.failure("c"), "c did not take over; b is the leader");
}

TEST(Transfers, WithoutALeaderOnlyForceElectsOneAndOnlyOnce) {
    Group group;
    group.elect("");
    group.request("b", "c");
    EXPECT_EQ(group.failure("b"), "there is no leader");
    group.request("b", "c", true);
    group.run(50ms);
    EXPECT_TRUE(group["c"].transfers.forced());
    EXPECT_FALSE(group["b"].transfers.forced());
    group.elect("c");
    EXPECT_EQ(group.failure("b"), "");
    group.elect("");
    EXPECT_FALSE(group["c"].transfers.forced());

    group.request("b", "c", true);
    group.run(6s);
    EXPECT_TRUE(group.failure("b").starts_with("no member has taken over"));
    EXPECT_FALSE(group["c"].transfers.forced());
}

TEST(Transfers, ForceOutlastsTheRelease) {
    Group group;
    group.request("a", "c", true, false);
    group.run(100ms);
    group.elect("");
    EXPECT_TRUE(group["c"].transfers.forced());
}

TEST(Transfers, AFailedLeaderHandsOverAndCampaignsOnlyAsTheLastResort) {
    Group group;
    group["a"].transfers.set_failed(true);
    group.run(50ms);
    EXPECT_EQ(group.handovers, 1);
    group.elect("");
    group.run(4s);
    EXPECT_EQ(group.succession_status(), "bc");
    group.run(1s);
    EXPECT_EQ(group.succession_status(), "abc");
    group.elect("b");
    EXPECT_EQ(group.succession_status(), "bc");
    EXPECT_FALSE(group["a"].result);
    group["a"].transfers.set_failed(false);
    group.run(10ms);
    EXPECT_EQ(group.succession_status(), "abc");
}

TEST(Transfers, IfAllAreFailedTheLeaderStaysUntilOneIsBack) {
    Group group;
    group["b"].transfers.set_failed(true);
    group["c"].transfers.set_failed(true);
    group.run(20ms);
    group["a"].transfers.set_failed(true);
    group.run(10s);
    EXPECT_EQ(group.handovers, 0);
    EXPECT_EQ(group.succession_status(), "abc");
    group["c"].transfers.set_failed(false);
    group.run(50ms);
    EXPECT_EQ(group.handovers, 1);
    EXPECT_EQ(group.succession_status(), "c");
}

TEST(Transfers, AFailedLeaderRetriesTransfersWithBackoff) {
    Group group;
    group["a"].transfers.set_failed(true);
    for (const Duration pause : {5s, 10s, 20s}) {
        group.run(200ms);
        ASSERT_TRUE(group.hands_over);
        group["a"].transfers.refuse("no member has the last write", group.now);
        group.hands_over = false;
        group.run(pause - 100ms);
        EXPECT_FALSE(group.hands_over);
    }
    EXPECT_EQ(group["a"].warnings.size(), 3u);
}

TEST(Transfers, ALeaderMayNameItsSuccessorWithoutARequest) {
    Group group;
    group.hands_over = true;
    group["a"].transfers.name_successor("b", group.token);
    group.run(50ms);
    EXPECT_EQ(group.succession_status(), "b");
}

TEST(Transfers, FormerLeaderCampaignsLastIfItsSuccessorDoesNotTakeOver) {
    const Duration reply_time = std::max<Duration>(kLease / 4, 1s);
    Group group;
    group.hands_over = true;
    group["a"].transfers.name_successor("b", group.token);
    group.run(50ms);
    group.elect("");
    group.run(reply_time);
    EXPECT_EQ(group.succession_status(), "bc");
    group.run(reply_time);
    EXPECT_EQ(group.succession_status(), "abc");
}

TEST(Transfers, WithoutStatusesOnlyTheLeaderTransfersAndOnlyToAVolunteer) {
    Transfers transfers("a", kLease, 1);
    const MemberStatuses none;
    Transfers::Input input{
        .others = none, .has_statuses = false, .has_successor = false, .leader = "b", .token = 7};
    EXPECT_TRUE(transfers.request({}, input, Instant{1s})->failure.ends_with("run the command on b"));
    input.leader = "a";
    input.leads = true;
    EXPECT_TRUE(transfers.request({"b"}, input, Instant{1s})->failure.ends_with("without --to"));

    EXPECT_FALSE(transfers.request({}, input, Instant{1s}));
    EXPECT_FALSE(transfers.step(input, Instant{1s}).hands_over);
    EXPECT_EQ(transfers.wanted(), Wanted::kAnyMember);
    EXPECT_EQ(transfers.step(input, Instant{3s}).result.value().failure,
              "no other member is eligible to lead");
    EXPECT_EQ(transfers.wanted(), Wanted::kNobody);

    EXPECT_FALSE(transfers.request({}, input, Instant{4s}));
    EXPECT_FALSE(transfers.step(input, Instant{4s}).hands_over);
    input.has_successor = true;
    EXPECT_TRUE(transfers.step(input, Instant{5s}).hands_over);
}

TEST(Transfers, WithoutStatusesFailedMemberKeepsLeadingOrCampaignsAfterASecond) {
    Transfers transfers("a", kLease, 1);
    const MemberStatuses none;
    Transfers::Input input{.others = none,
                           .has_statuses = false,
                           .has_successor = false,
                           .leader = "a",
                           .token = 7,
                           .leads = true};
    transfers.set_failed(true);
    EXPECT_FALSE(transfers.step(input, Instant{1s}).hands_over);
    EXPECT_EQ(transfers.wanted(), Wanted::kAnyMember);
    input.has_successor = true;
    EXPECT_TRUE(transfers.step(input, Instant{2s}).hands_over);

    const Transfers::Input vacant{.others = none, .has_statuses = false, .has_successor = false};
    transfers.step(vacant, Instant{3s});
    EXPECT_FALSE(transfers.may_campaign());
    transfers.step(vacant, Instant{4s});
    EXPECT_TRUE(transfers.may_campaign());
}

TEST(Transfers, LeaderWithoutItsStoreHandsOverOnlyToAMemberWithAWorkingStore) {
    constexpr StoreState kStates[] = {StoreState::kUnproven, StoreState::kWorking, StoreState::kFailing,
                                      StoreState::kLost};
    for (const StoreState own : kStates) {
        for (const StoreState other : kStates) {
            Group group;
            group["a"].transfers.set_store(own);
            group["c"].transfers.set_store(other);
            group.run(1s);
            const bool moves = own == StoreState::kLost && other == StoreState::kWorking;
            EXPECT_EQ(group["a"].transfers.accepted().value_or(TransferRequest{}).to, moves ? "c" : "");
            EXPECT_EQ(group.hands_over, moves);
        }
    }
}

TEST(Transfers, StaleStoreStatusDoesNotMoveLeadership) {
    Group group;
    group["c"].transfers.set_store(StoreState::kWorking);
    group.run(100ms);
    group["c"].frozen = true;
    group["c"].transfers.set_store(StoreState::kUnproven);
    group["a"].transfers.set_store(StoreState::kLost);
    group.run(100ms);
    group["c"].frozen = false;
    group.run(1min);
    EXPECT_EQ(group.handovers, 0);
}

TEST(Transfers, AMemberWhoseStoreFailsGivesAHeadStartOnlyToABetterOne) {
    Group group;
    group["a"].transfers.set_store(StoreState::kFailing);
    group["b"].transfers.set_store(StoreState::kLost);
    group.elect("");
    EXPECT_EQ(group.succession_status(), "c");
    group.run(500ms);
    EXPECT_EQ(group.succession_status(), "abc");

    group.elect("c");
    group["c"].transfers.set_store(StoreState::kFailing);
    group.elect("");
    EXPECT_EQ(group.succession_status(), "abc");
}

}  // namespace
}  // namespace outrider::leadership::transfers_test
