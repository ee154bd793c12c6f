#include "control/mesh/sessions.h"

#include <string>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::mesh::sessions_test {
namespace {

using ::testing::ElementsAre;

const std::string kSecret = "a secret of thirty-two characters";

std::string id(char c) {
    return std::string(kIdSize, c);
}

Sessions process(const std::string& name, char id_byte, const std::vector<std::string>& secrets = {kSecret}) {
    Sessions sessions(name, secrets, id(id_byte));
    sessions.add(name == "a" ? "b" : "a");
    return sessions;
}

// Delivers datagrams in both directions until both sides are silent. Returns the payloads that either side
// received, in order.
std::vector<std::string> deliver(const std::string& datagram, Sessions& to, Sessions& from) {
    std::vector<std::string> payloads;
    std::vector<std::string> flying{datagram};
    Sessions* receiver = &to;
    Sessions* sender = &from;
    for (int round = 0; !flying.empty(); ++round) {
        EXPECT_LT(round, 6) << "two members never stop replying to each other";
        if (round == 6) break;
        std::vector<std::string> replies;
        for (const std::string& one : flying) {
            EXPECT_LE(one.size(), kDatagramMax);
            const Sessions::Received received = receiver->receive(one);
            if (received.payload) payloads.push_back(*received.payload);
            replies.insert(replies.end(), received.replies.begin(), received.replies.end());
        }
        flying = replies;
        std::swap(receiver, sender);
    }
    return payloads;
}

struct Pair {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    Pair() { EXPECT_THAT(deliver(a.pings().front(), b, a), ElementsAre()); }
};

TEST(MeshSessions, FirstPayloadsArriveInTheirOrderAfterAPing) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    a.send("b", "one");
    EXPECT_THAT(deliver(a.send("b", "two"), b, a), ElementsAre("one", "two"));
    const auto received = b.receive(a.send("b", "three"));
    EXPECT_EQ(received.from, "a");
    EXPECT_EQ(received.payload, "three");
    EXPECT_THAT(received.replies, ElementsAre());
    EXPECT_THAT(deliver(b.send("a", "back"), a, b), ElementsAre("back")) << "one Ping introduces both";
}

TEST(MeshSessions, OnlyTheNewestPayloadsWaitForASilentMember) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    for (int i = 0; i < 100; ++i)
        a.send("b", std::to_string(i));
    EXPECT_EQ(a.replaced(), 96);
    EXPECT_THAT(deliver(a.pings().front(), b, a), ElementsAre("96", "97", "98", "99"));
}

TEST(MeshSessions, SlowMemberIsDiscoveredWhileFurtherPingsAreSent) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    const std::string first = a.send("b", "one");
    a.send("b", "two");
    EXPECT_THAT(deliver(first, b, a), ElementsAre("one", "two"));
}

TEST(MeshSessions, NoticeReachesAnUnknownPeerOnceAndGetsNoReply) {
    Sessions running = process("a", '1');
    Sessions stranger = process("x", '2');
    EXPECT_FALSE(running.receive(stranger.pings().front()).notice_reply) << "nothing is announced yet";
    running.announce("we run");
    const std::string notice = running.receive(stranger.pings().front()).notice_reply.value();
    stranger.announce("we run, too");
    const auto received = stranger.receive(notice);
    EXPECT_EQ(received.notice, "we run");
    EXPECT_THAT(received.replies, ElementsAre());
    EXPECT_FALSE(received.notice_reply);
    EXPECT_FALSE(stranger.receive(notice).notice) << "a replay";
    EXPECT_FALSE(process("x", '3').receive(notice).notice) << "a later process";
}

TEST(MeshSessions, UnknownPeerAtAMemberAddressGetsTheNotice) {
    Sessions running = process("a", '1');
    Sessions stranger("x", {kSecret}, id('2'));
    running.announce("we run");
    const std::string ack = stranger.receive(running.pings().front()).replies.at(0);
    EXPECT_EQ(stranger.receive(running.receive(ack).notice_reply.value()).notice, "we run");
}

TEST(MeshSessions, AReplayedPayloadIsDropped) {
    Pair pair;
    const std::string early = pair.a.send("b", "early");
    const std::string late = pair.a.send("b", "late");
    EXPECT_EQ(pair.b.receive(late).payload, "late");
    EXPECT_EQ(pair.b.receive(early).payload, "early") << "datagrams overtake each other";
    EXPECT_EQ(pair.b.receive(early).dropped, "repeated");
    EXPECT_EQ(pair.b.receive(late).dropped, "repeated");
    for (int i = 0; i < 5000; ++i)
        pair.a.pings();
    const std::string newest = pair.a.send("b", "newest");
    EXPECT_EQ(pair.b.receive(newest).payload, "newest");
    EXPECT_EQ(pair.b.receive(late).dropped, "repeated") << "also when the window is far behind it";
    EXPECT_EQ(pair.b.receive(newest).dropped, "repeated");
}

TEST(MeshSessions, AReflectedDatagramIsDroppedWithoutAReply) {
    Pair pair;
    for (const std::string& own : {pair.a.pings().front(), pair.a.send("b", "x")}) {
        const auto received = pair.a.receive(own);
        EXPECT_EQ(received.dropped, "reflected");
        EXPECT_THAT(received.replies, ElementsAre());
    }
}

TEST(MeshSessions, AnotherSecretDecryptsNothing) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2', {"another secret"});
    const auto received = b.receive(a.pings().front());
    EXPECT_EQ(received.dropped, "not_decrypted");
    EXPECT_THAT(received.replies, ElementsAre());
}

// After a member restarts, its peers still encrypt for its previous process.
TEST(MeshSessions, OneCommonSecretIsEnoughInAnyOrder) {
    using Secrets = std::vector<std::string>;
    for (const Secrets& both : {Secrets{"old", "new"}, Secrets{"new", "old"}}) {
        Sessions a = process("a", '1', both);
        char id_byte = '2';
        for (const Secrets& step : {Secrets{"old"}, both, Secrets{"new"}}) {
            Sessions b = process("b", id_byte++, step);
            EXPECT_THAT(deliver(b.send("a", "from b"), a, b), ElementsAre("from b"));
            EXPECT_THAT(deliver(a.send("b", "from a"), b, a), ElementsAre("from a"));
        }
    }
}

TEST(MeshSessions, PayloadsForAnUnknownMemberTryEachSecret) {
    Sessions a = process("a", '1', {"old", "new"});
    Sessions b = process("b", '2', {"old"});
    EXPECT_THAT(deliver(a.send("b", "1"), b, a), ElementsAre());
    EXPECT_THAT(deliver(a.send("b", "2"), b, a), ElementsAre("1", "2"));
}

TEST(MeshSessions, ARestartedMemberIsKnownAfterTheFirstDatagramForItsFormerProcess) {
    Pair pair;
    pair.b = process("b", '3');
    EXPECT_THAT(deliver(pair.a.send("b", "lost"), pair.b, pair.a), ElementsAre());
    EXPECT_THAT(deliver(pair.a.send("b", "found"), pair.b, pair.a), ElementsAre("found"));
    EXPECT_THAT(deliver(pair.b.send("a", "back"), pair.a, pair.b), ElementsAre("back"));
}

TEST(MeshSessions, ARestartedMemberReachesItsPeersWithItsFirstPayload) {
    Pair pair;
    pair.a = process("a", '3');
    EXPECT_THAT(deliver(pair.a.send("b", "first"), pair.b, pair.a), ElementsAre("first"));
    EXPECT_THAT(deliver(pair.b.send("a", "back"), pair.a, pair.b), ElementsAre("back"));
}

TEST(MeshSessions, TheNextPayloadRecoversFromALostAck) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    const auto ack = b.receive(a.pings().front());
    a.receive(ack.replies.at(0));  // the reply is lost
    EXPECT_THAT(deliver(a.send("b", "lost"), b, a), ElementsAre());
    EXPECT_THAT(deliver(a.send("b", "found"), b, a), ElementsAre("found"));
}

TEST(MeshSessions, ReplayedDatagramsNeverReviveAFormerProcess) {
    Sessions a = process("a", '1');
    Sessions b = process("b", '2');
    std::vector<std::string> recorded{b.pings().front(), b.send("a", "x")};
    for (int i = 0; i < 3; ++i) {
        const auto ack = b.receive(a.pings().front());
        recorded.push_back(ack.replies.at(0));
        if (i == 1) continue;  // this Ack never arrived
        for (const std::string& reply : a.receive(ack.replies.at(0)).replies) {
            for (const std::string& more : b.receive(reply).replies)
                recorded.push_back(more);
        }
    }
    recorded.push_back(b.send("a", "old"));

    b = process("b", '3');
    deliver(b.pings().front(), a, b);
    for (const std::string& old : recorded) {
        const auto received = a.receive(old);
        EXPECT_FALSE(received.acked);
        EXPECT_FALSE(received.payload);
        EXPECT_LE(received.replies.size(), 1U);
    }
    EXPECT_THAT(deliver(a.send("b", "to the new one"), b, a), ElementsAre("to the new one"));
}

TEST(MeshSessions, APayloadForAnotherMemberIsNotTaken) {
    Pair pair;
    Sessions c = process("c", '4');
    const auto received = c.receive(pair.a.send("b", "x"));
    EXPECT_EQ(received.dropped, "other_receiver");
    EXPECT_FALSE(received.payload);
}

// A peer that has the secret can still send malformed content.
TEST(MeshSessions, MalformedContentIsRefused) {
    Sessions a = process("a", '1');
    std::uint64_t counter = 0;
    const auto dropped = [&](const std::string& content) {
        return a.receive(seal(kSecret, id('9'), ++counter, content)).dropped;
    };
    EXPECT_EQ(dropped(""), "malformed");
    EXPECT_EQ(dropped(id('1')), "malformed");
    EXPECT_EQ(dropped(id('1') + "\x7f"), "malformed");
    EXPECT_EQ(dropped(id('1') + "\x02" + "short"), "malformed");
    EXPECT_EQ(dropped(id('1') + "\x02" + std::string(8, '\xff') + "b"), "malformed")
        << "acknowledges a counter that was never sent";
    EXPECT_EQ(dropped(id('\0') + "\x03" + "no receiver"), "other_receiver");
    a.pings();
    EXPECT_EQ(dropped(id('1') + "\x02" + std::string(7, '\0') + "\x01" + "stranger"), "not_a_member");
}

}  // namespace
}  // namespace outrider::mesh::sessions_test
