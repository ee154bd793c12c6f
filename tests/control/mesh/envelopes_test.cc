#include "control/mesh/envelopes.h"

#include <gtest/gtest.h>

namespace outrider::mesh::envelopes_test {
namespace {

TEST(Envelopes, ADatagramIsTakenOnceByItsReceiverWithAnyOfItsKeys) {
    Envelopes a({"new", "old"}, new_id()), b({"old", "new"}, new_id()), c({"new"}, new_id()),
        d({"old"}, new_id());
    const std::string datagram = a.wrap(b.id(), Kind::kGossip, "text");
    EXPECT_EQ(b.unwrap(datagram).body, "text");
    EXPECT_EQ(b.unwrap(datagram).dropped, "repeated");
    EXPECT_EQ(a.unwrap(datagram).dropped, "reflected");
    EXPECT_EQ(c.unwrap(datagram).dropped, "other_receiver");
    EXPECT_EQ(d.unwrap(datagram).dropped, "not_decrypted");
}

struct Connected {
    Conversation caller{{"key"}, new_id()}, callee{{"key"}, new_id()};
    const std::string process = new_id();
    const std::string hello = caller.encode_hello(new_id());
    std::string reply;
    Connected() {
        EXPECT_EQ(callee.read(hello), "");
        reply = callee.encode_hello(process);
        EXPECT_EQ(caller.read(reply), "");
    }
};

TEST(Conversation, AMessageRoundTripsInAnyChunking) {
    for (const std::size_t size : {std::size_t{0}, Envelopes::kBodyMax, 3 * Envelopes::kBodyMax + 1}) {
        Connected both;
        EXPECT_EQ(both.caller.process(), both.process);
        for (const char byte : both.caller.encode_message(std::string(size, 'x'))) {
            ASSERT_EQ(both.callee.message(), nullptr);
            ASSERT_EQ(both.callee.read({&byte, 1}), "");
        }
        EXPECT_EQ(*both.callee.message(), std::string(size, 'x'));
    }
}

TEST(Conversation, AReplayAttackFailsAtBothEnds) {
    Connected both;
    Conversation callee({"key"}, new_id());
    EXPECT_EQ(callee.read(both.hello + both.caller.encode_message("question")), "other_receiver");
    for (const std::string& recorded : {both.hello, both.reply}) {
        Conversation caller({"key"}, new_id());
        (void)caller.encode_hello(new_id());
        EXPECT_NE(caller.read(recorded), "");
        EXPECT_FALSE(caller.process());
    }
}

TEST(Conversation, AMissingChunkEndsTheConversation) {
    Connected gap;
    EXPECT_EQ(gap.callee.read(gap.caller.encode_message(std::string(2000, 'x')).substr(2 + kDatagramMax)),
              "malformed");
}

TEST(Conversation, AMessageMayHave12MiB) {
    Connected fits, large;
    std::string message(12 << 20, 'x');
    EXPECT_EQ(fits.callee.read(fits.caller.encode_message(message)), "");
    EXPECT_TRUE(fits.callee.message() != nullptr && *fits.callee.message() == message);
    message += 'x';
    EXPECT_EQ(large.callee.read(large.caller.encode_message(message)), "oversize");
}

}  // namespace
}  // namespace outrider::mesh::envelopes_test
