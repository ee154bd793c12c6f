// Tests each rule of a change of members by itself. tests/sim/sim_members.cc tests them together.
#include "control/leadership/membership.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "control/leadership/handover/status_exchange.h"
#include "control/leadership/wire.h"

namespace outrider::leadership::membership_test {
namespace {

using namespace std::chrono_literals;
using testing::HasSubstr;

constexpr Duration kLease = 5s;
constexpr Duration kRest = kLease + kLease / 20;

// Each letter is a member.
MemberList list(std::string_view letters) {
    std::string text;
    for (const char name : letters)
        text += std::string(text.empty() ? "" : " ") + name + "=" + name + ":1";
    return MemberList::parse(text).value_or(MemberList{});
}

Stance stance(std::string_view members, std::string_view previous = "", bool settled = false) {
    return {list(members).id, list(previous).id, settled};
}

// Runs one member, to which the test sends the other members' reports.
struct Process {
    Process(const std::string& self, std::string_view members, std::string_view previous = "")
        : election({.group = "g",
                    .self = self,
                    .members = list(members).names,
                    .members_text = list(members).text,
                    .lease = kLease,
                    .previous = list(previous)},
                   1, 0, 1, now),
          membership(election, 100, now) {
        step();
    }

    void step(Duration later = 0s) {
        now += later;
        for (const Membership::Outgoing& out : membership.step(stored, now))
            sent = out.report;
    }

    MembersReport report_of(std::string_view members, std::string_view previous = "") const {
        return {.group = "g",
                .lease = kLease,
                .epoch = 7,
                .seen_epoch = sent.epoch,
                .stance = stance(members, previous),
                .list = previous.empty() ? MemberList{} : list(members),
                .votes = true,
                .rested = true};
    }

    void hear(const std::string& from, const MembersReport& report) {
        membership.on_report(from, report, now);
        step();
    }

    void reload(std::string_view members, std::string_view previous = "") {
        membership.reload(list(members), list(previous), now);
        step();
    }

    std::string objection(std::string_view members, std::string_view previous = "") const {
        return membership.objection(list(members), list(previous), now);
    }

    bool settled() const { return election.electorate().settled; }

    Instant now{100s};
    Token stored = 0;
    MembersReport sent;
    Election election;
    Membership membership;
};

TEST(Electorate, ListsAreParsedStrictly) {
    const MemberList parsed = MemberList::parse("a=[::1]:1 b.x=b.ledger:2").value();
    EXPECT_THAT(parsed.names, testing::ElementsAre("a", "b.x"));
    EXPECT_EQ(parsed.address_of("a"), "[::1]:1");
    EXPECT_EQ(parsed.address_of("b"), "");
    for (const char* text : {"", "a", "a=", "=a:1", "b=b:1 a=a:1", "a=a:1 a=a:2", "a=1 b=1 c=1 d=1 e=1 f=1"})
        EXPECT_FALSE(MemberList::parse(text)) << text;
}

TEST(Electorate, AChangeNeedsBothMajoritiesUntilItSettles) {
    const Electorate electorate{list("abd"), list("abc")};
    const Stance old = stance("abc"), joint = stance("abd", "abc"), settled = stance("abd", "abc", true);
    EXPECT_TRUE(electorate.elects({{"a", old}, {"c", old}}));
    EXPECT_FALSE(electorate.elects({{"a", joint}, {"c", old}}));
    EXPECT_FALSE(electorate.elects({{"a", joint}, {"d", joint}}));
    EXPECT_FALSE(electorate.elects({{"a", settled}, {"d", joint}}));
    EXPECT_TRUE(electorate.elects({{"a", joint}, {"c", old}, {"d", joint}}));
    EXPECT_TRUE(electorate.elects({{"a", settled}, {"d", stance("abd")}}));
    EXPECT_FALSE(electorate.elects({{"a", joint}, {"b", stance("abe", "abc")}}));
}

TEST(Membership, SettlesWhenAMajorityOfTheOldListHasLeftIt) {
    Process d("d", "abd", "abc");
    d.hear("a", d.report_of("abd", "abc"));
    d.hear("b", d.report_of("abc"));
    d.hear("c", d.report_of("abc", "abd"));
    EXPECT_FALSE(d.settled());
    d.hear("b", d.report_of("abdef", "abd"));
    EXPECT_FALSE(d.settled());
    d.hear("b", d.report_of("abd"));
    EXPECT_TRUE(d.settled());
}

TEST(Membership, EarlierVotesMustExpireBeforeAChangeSettles) {
    Process a("a", "abc");
    a.step(kRest);
    a.reload("abd", "abc");
    a.step(kRest - 1ms);
    a.hear("b", a.report_of("abd", "abc"));
    EXPECT_FALSE(a.settled());
    EXPECT_FALSE(a.sent.rested);
    EXPECT_EQ(a.membership.wake_at(), a.now + 1ms);
    a.step(1ms);
    EXPECT_TRUE(a.settled());
}

TEST(Membership, ReportsFromBeforeAReloadDoNotSettleIt) {
    Process d("d", "abd", "abc");
    const MembersReport early = d.report_of("abd", "abc");
    d.reload("abc", "abd");
    d.reload("abd", "abc");
    d.hear("a", early);
    d.hear("b", early);
    EXPECT_FALSE(d.settled());
}

TEST(Membership, StoresTheOldListsTokenBeforeItSettles) {
    Process d("d", "abd", "abc");
    MembersReport report = d.report_of("abd", "abc");
    d.hear("a", report);
    report.token = 42;
    d.hear("b", report);
    EXPECT_FALSE(d.settled());
    d.stored = d.election.take_effects().send.at(0).durable.value();
    EXPECT_EQ(d.stored, 42u);
    d.step();
    EXPECT_TRUE(d.settled());
}

TEST(Membership, AChangeBeginsOnlyWithAVotingMajorityOfEachList) {
    Process a("a", "abc");
    EXPECT_THAT(a.objection("abd"), HasSubstr(R"(previous_members = { a = "a:1", b = "b:1", c = "c:1" })"));
    a.hear("b", a.report_of("abc"));
    EXPECT_EQ(a.objection("abd", "abc"), "");
    EXPECT_THAT(a.objection("abcde", "abc"), HasSubstr("c at c:1, d at d:1, e at e:1"));

    MembersReport newcomer = a.report_of("abcde", "abc");
    newcomer.votes = false;
    a.hear("d", newcomer);
    EXPECT_THAT(a.objection("abcde", "abc"), HasSubstr("a majority of members must be voting"));
    a.hear("d", a.report_of("abcde", "abc"));
    EXPECT_EQ(a.objection("abcde", "abc"), "");
    EXPECT_THAT(a.objection("abcdf", "abc"), HasSubstr("d is running with different members"));

    a.step(kLease);
    a.hear("d", a.report_of("abd", "abc"));
    EXPECT_THAT(a.objection("abd", "abc"), HasSubstr("a majority of previous_members must be voting"));
}

TEST(Membership, TheOldListStaysUntilNoRunningMemberNeedsIt) {
    Process a("a", "abd", "abc");
    a.hear("b", a.report_of("abd", "abc"));
    EXPECT_THAT(a.objection("abd"), HasSubstr("a majority of previous_members"));
    EXPECT_THAT(a.objection("abc"), HasSubstr("swap"));
    EXPECT_THAT(a.objection("abe", "abc"), HasSubstr("in progress"));
    EXPECT_EQ(a.objection("abc", "abd"), "");

    a.step(kRest);
    a.hear("b", a.report_of("abd", "abc"));
    EXPECT_THAT(a.objection("abd"), HasSubstr("waiting for b to hear"));
    a.hear("b", a.report_of("abd"));
    EXPECT_EQ(a.objection("abd"), "");
    a.hear("c", a.report_of("abc"));
    EXPECT_THAT(a.objection("abd"), HasSubstr("waiting for c to reload"));
    a.step(kLease);
    EXPECT_THAT(a.objection("abd"), HasSubstr("a majority of the new members"));
}

TEST(Membership, ANewcomerIsKnownBeforeTheReloadButRemovesNobody) {
    Process c("c", "abc"), d("d", "abd", "abc");
    c.membership.on_notice(d.election.notice(d.now).value(), c.now);
    c.step();
    EXPECT_THAT(c.election.electorate().names(), testing::ElementsAre("a", "b", "c", "d"));
    EXPECT_FALSE(c.membership.stands_aside());
    EXPECT_TRUE(d.membership.stands_aside());

    c.hear("a", c.report_of("abd", "abc"));
    EXPECT_TRUE(c.membership.stands_aside());
    c.step(kLease);
    EXPECT_THAT(c.election.electorate().names(), testing::ElementsAre("a", "b", "c"));
    EXPECT_FALSE(c.membership.stands_aside());
}

TEST(Membership, AProcessDoesNotStartOnAListThatTheGroupIsLeaving) {
    const auto votes_after_hearing = [](const Process& other) {
        Process a("a", "abc");
        a.election.on_message(other.election.notice(a.now).value(), a.now + 1s, {});
        return a.election.votes(a.now + kRest);
    };
    EXPECT_FALSE(votes_after_hearing(Process("b", "abd", "abc")));
    Process d("d", "abd", "abc");
    EXPECT_TRUE(votes_after_hearing(d));
    d.hear("b", d.report_of("abd", "abc"));
    d.hear("c", d.report_of("abd", "abc"));
    EXPECT_FALSE(votes_after_hearing(d));
}

TEST(Membership, TheLargestReportFitsADatagramAndIsNoOtherMessage) {
    const MembersReport report{
        .group = std::string(kNameBytesMax, 'g'),
        .lease = 60s,
        .epoch = ~0ull,
        .seen_epoch = 1,
        .stance = stance("abd", "abc", true),
        .list = MemberList::parse("a=" + std::string(kMembersBytesMax - 2, 'h')).value(),
        .votes = true,
        .rested = true,
        .token = kTokenMax};
    const std::string bytes = encode(report);
    EXPECT_EQ(decode_members_report(bytes), report);
    EXPECT_FALSE(decode(bytes));
    EXPECT_FALSE(decode_status_message(bytes));

    const Process d("d", "abd", "abc");
    const std::string notice = encode(d.election.notice(d.now).value());
    EXPECT_EQ(stance_of(decode(notice).value()), stance("abd", "abc"));
    EXPECT_FALSE(decode_members_report(notice));
}

TEST(Membership, TheLargestProposalOfAChangeFitsADatagram) {
    Message message;
    message.kind = Message::Kind::kPropose;
    message.group = message.from = std::string(kNameBytesMax, 'n');
    message.members.assign(kMembersBytesMax, 'm');
    message.host.assign(kHostBytesMax, 'h');
    message.boot = message.previous = ~0ull;
    message.lease = 60s;
    message.ballot = kBallotMax;
    message.token = kTokenMax;
    message.port = 65535;
    message.asked_at = Instant::max();
    message.renews = message.settled = true;
    EXPECT_TRUE(decode(encode(message)).value().settled);
}

}  // namespace
}  // namespace outrider::leadership::membership_test
