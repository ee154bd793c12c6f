// Tests individual rules of control/swim. tests/sim/sim_swim.cc simulates whole clusters.
#include "control/swim/swim.h"

#include <algorithm>

#include <gtest/gtest.h>

#include "control/swim/wire.h"

namespace outrider::swim {
namespace {

constexpr bool kHealthy = true;
constexpr bool kUnhealthy = false;

using namespace std::chrono_literals;
using Kind = Message::Kind;

Member member(std::uint64_t number, State state = State::kAlive) {
    const std::string name = "m" + std::to_string(number);
    return {.id = {mix64(number), number},
            .state = state,
            .joined = number,
            .name = name,
            .address = name + ":1"};
}

Swim one_of(std::uint64_t count, std::uint64_t self = 1) {
    Ring all;
    for (std::uint64_t i = 1; i <= count; ++i)
        all.put(member(i));
    return Swim(member(self), self, {}, all);
}

void run_until(Swim& swim, Duration end) {
    while (swim.wake_at() <= Instant(end))
        swim.on_time(swim.wake_at());
}

TEST(Swim, ARefusalNeedsASecondWitnessUnlessThereAreTwoMembers) {
    for (const std::uint64_t count : {2u, 3u}) {
        Swim swim = one_of(count);
        run_until(swim, 1500ms);
        const Effects::Probe probe = swim.take_effects().probe.at(0);
        swim.on_probe(probe.to.id, probe.number, ProbeResult::kRefused, Instant(1500ms));
        EXPECT_EQ(swim.gone().contains(probe.to.id), count == 2);
        swim.on_message({}, {.kind = Kind::kReport, .number = probe.number, .finding = ProbeResult::kRefused},
                        Instant(1500ms));
        EXPECT_TRUE(swim.gone().contains(probe.to.id));
    }
}

TEST(Swim, AcksByTcpAloneAreReportedAndStartFullExchanges) {
    Swim swim = one_of(3);
    std::size_t exchanges = 0;
    const auto run = [&](Duration end, bool udp) {
        while (swim.wake_at() <= Instant(end)) {
            const Instant now = swim.wake_at();
            swim.on_time(now);
            const Effects effects = swim.take_effects();
            exchanges += effects.exchange.size();
            for (const Effects::Datagram& sent : effects.send) {
                if (udp && sent.message.kind == Kind::kPing)
                    swim.on_message(sent.to, {.kind = Kind::kAck, .number = sent.message.number}, now);
            }
            for (const Effects::Probe& probe : effects.probe)
                swim.on_probe(probe.to.id, probe.number, ProbeResult::kAcked, now);
        }
    };
    run(6s, false);
    EXPECT_FALSE(swim.udp_blocked());
    EXPECT_EQ(exchanges, 1u);
    run(10s, false);
    EXPECT_TRUE(swim.udp_blocked());
    EXPECT_TRUE(swim.gone().empty());
    run(30s, true);
    EXPECT_FALSE(swim.udp_blocked());
}

TEST(Swim, ALocalStallDeclaresNoMemberDead) {
    Swim swim = one_of(2);
    run_until(swim, 1s);
    swim.on_time(Instant(1h));
    EXPECT_TRUE(swim.gone().empty());
}

TEST(Swim, IsolatedMemberNotifiesOnlySuspectsAndForgetsThemAfterADay) {
    Swim swim = one_of(5);
    run_until(swim, 7s);
    EXPECT_TRUE(swim.gone().empty());
    run_until(swim, 20s);
    for (const auto& datagram : swim.take_effects().send)
        EXPECT_TRUE(datagram.message.kind != Kind::kNews ||
                    datagram.message.members.at(0).id == datagram.to.id);
    swim.on_time(Instant(23h));
    EXPECT_EQ(swim.gone().size(), 4u);
    EXPECT_EQ(swim.take_effects().send.size(), 1u);
    swim.on_time(Instant(25h));
    EXPECT_TRUE(swim.gone().empty());
}

TEST(Swim, UpdatesAreGossipedToThreeMembersEightTimesAmongAHundred) {
    Swim swim = one_of(100);
    swim.advertise("e:1", true);
    run_until(swim, 3s);
    const auto sent = swim.take_effects().send;
    EXPECT_EQ(std::count_if(sent.begin(), sent.end(),
                            [](const auto& one) { return one.message.kind == Kind::kNews; }),
              24);
}

TEST(Swim, TablesAreBounded) {
    Swim swim = one_of(kLivingMax);
    Message news{.kind = Kind::kNews, .members = {member(kLivingMax + 1)}};
    for (std::size_t i = 0; i <= kGoneMax; ++i)
        news.members.push_back(member(2 * kLivingMax + i, State::kDead));
    swim.on_message({}, news, {});
    EXPECT_EQ(swim.living().size(), kLivingMax);
    EXPECT_EQ(swim.gone().size(), kGoneMax);
    for (std::size_t i = 0; i <= kMarksMax; ++i)
        EXPECT_EQ(swim.mark(std::to_string(i), 1h, {}), i < kMarksMax);
    EXPECT_TRUE(swim.mark("0", std::nullopt, {}));
    EXPECT_TRUE(decode(encode(swim.state(), {}), {}));
}

TEST(Swim, TheNewestHealthResultWins) {
    Swim swim = one_of(3, 2);
    swim.on_message({}, {.kind = Kind::kHealthResults, .clock = 9, .health_results = {{1, kUnhealthy}}}, {});
    swim.on_message({}, {.kind = Kind::kHealthResults, .clock = 8, .health_results = {{1, kHealthy}}}, {});
    EXPECT_FALSE(swim.take_effects().health_results.at(1));

    swim.on_message({}, {.kind = Kind::kNews, .members = {member(1, State::kLeft)}}, {});
    for (std::uint64_t subject = 0; subject < 1000; ++subject)
        swim.publish_health(subject, subject % 2 == 0);
    swim.on_time({});
    std::size_t told = 0;
    for (const auto& datagram : swim.take_effects().send) {
        EXPECT_LE(encode(datagram.message, {}).size(), kDatagramBytesMax);
        if (datagram.message.clock > 9) told += datagram.message.health_results.size();
    }
    EXPECT_EQ(told, 1000u);
}

TEST(Marks, AvoidWinsOverAConcurrentAllow) {
    Swim a = one_of(2, 1), b = one_of(2, 2);
    a.mark("e:1", 1h, {});
    b.mark("e:1", std::nullopt, {});
    b.on_state(a.state(), {});
    EXPECT_EQ(b.marks().all().size(), 2u);
    EXPECT_EQ(b.marks().avoided(Instant(59min)).size(), 1u);
    EXPECT_TRUE(b.marks().avoided(Instant(1h)).empty());
    b.mark("e:1", std::nullopt, {});
    a.on_state(b.state(), {});
    EXPECT_TRUE(a.marks().avoided({}).empty());
}

TEST(Marks, ReturningMemberDoesNotRestoreAReplacedMark) {
    Swim away = one_of(2, 1), b = one_of(2, 2);
    away.mark("e:1", 10h, {});
    b.on_state(away.state(), {});
    b.mark("e:1", std::nullopt, {});
    b.on_time(Instant(9h));
    b.on_state(away.state(), Instant(9h));
    EXPECT_TRUE(b.marks().avoided(Instant(9h)).empty());
    b.on_time(Instant(12h));
    EXPECT_TRUE(b.marks().all().empty());
}

TEST(Marks, AFullVectorStillReplacesTheMarkBefore) {
    Marks marks;
    for (std::uint64_t i = 1; i < 3 * kAuthorsMax; ++i)
        EXPECT_TRUE(marks.take(marks.successor({.versions = {{i, i}}}), {}));
    ASSERT_EQ(marks.all().size(), 1u);
    EXPECT_EQ(marks.all()[0].versions.size(), kAuthorsMax);
}

TEST(SwimWire, TheLargestItemsFitADatagramAndLargerOnesAreRefused) {
    constexpr std::uint64_t kMax = UINT64_MAX;
    const std::string name(253, 'n'), word(64, 'w');
    const Member large{.id = {kMax, kMax},
                       .incarnation = kMax,
                       .state = State::kLeft,
                       .joined = kMax,
                       .name = name,
                       .service = name,
                       .address = word,
                       .endpoint = word,
                       .ready = true};
    const EndpointMark mark{.endpoint = word,
                            .by = name,
                            .avoid = true,
                            .versions = std::vector<EndpointMark::Version>(kAuthorsMax, {kMax, kMax}),
                            .until = Instant(kAvoidMax),
                            .kept_until = Instant(kAvoidMax + 1h)};
    EXPECT_LE(encode({.members = {large}}, {}).size(), bytes_max(large));
    EXPECT_LE(encode({.marks = {mark}}, {}).size(), bytes_max(mark));
    EXPECT_LE(kEnvelopeBytesMax + std::max(bytes_max(large), bytes_max(mark)), kDatagramBytesMax);
    Message message{Kind::kState,        kMax,    kMax,   kMax,
                    ProbeResult::kAcked, {large}, {mark}, {{1, kHealthy}, {2, kUnhealthy}}};
    EXPECT_TRUE(decode(encode(message, {}), {}) == message);
    for (const std::string& bad : {name + "n", std::string("a\nb")}) {
        message.members[0].name = bad;
        EXPECT_FALSE(decode(encode(message, {}), {}));
    }
    EXPECT_FALSE(decode(encode({.marks = {EndpointMark{}}}, {}), {}));
}

}  // namespace
}  // namespace outrider::swim
