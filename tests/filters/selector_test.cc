// Tests which value a selector reads, and which requests an identity distinguishes.
#include "filters/selector.h"

#include <set>
#include <string>

#include "config/text/syntax.h"
#include "filters/request_identity.h"
#include "tests/filters/filter_fixture.h"

namespace outrider::filters::selector_test {
namespace {

class Selectors : public testing::Test {
  protected:
    // Runs the filters that edit a request's headers.
    void receive(const std::string& fields, const std::string& target = "/") {
        (void)one_.ask(*make_request_id(), "GET " + target + " HTTP/1.1\r\nHost: shop\r\n" + fields);
        one_.context.node = &node_;
        one_.context.peer_ip = "10.0.0.1";
        (void)make_forwarding()->on_request(one_.context);
        (void)make_header_rules()->on_request(one_.context);
    }
    static config::Selector parsed(const std::string& text) { return *config::parse_hash_key(text); }
    std::string_view key(const std::string& text) { return select_key(parsed(text), one_.context); }
    std::optional<std::string_view> verbatim(const std::string& text) {
        return select_scope(parsed(text), one_.context);
    }

    config::NodeSettings node_;
    test::OneRequest one_;
};

const std::string kProxyFields =
    "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-For: 192.0.2.8\r\nX-Real-IP: 192.0.2.7\r\n"
    "X-Forwarded-Host: other\r\nX-Forwarded-Proto: https\r\nX-Forwarded-User: root\r\nForwarded: for=a\r\n"
    "Outrider-Deadline-Ms: 5\r\nX-Request-Id: r1\r\ntracestate: a=b\r\n";

TEST_F(Selectors, UntrustedHeaderGivesTheVerifiedValueOrNothing) {
    receive(kProxyFields);
    EXPECT_EQ(key("header:x-forwarded-for"), "10.0.0.1");
    EXPECT_FALSE(key_is_ambiguous(parsed("header:X-Forwarded-For"), one_.context));
    EXPECT_EQ(key("header:X-Real-IP"), "10.0.0.1");
    EXPECT_EQ(key("header:X-Forwarded-Host"), "shop");
    EXPECT_EQ(key("header:X-Forwarded-Proto"), "http");
    for (const std::string name :
         {"X-Forwarded-User", "Forwarded", "Outrider-Deadline-Ms", "X-Request-Id", "tracestate"})
        EXPECT_EQ(verbatim("header:" + name), std::nullopt) << name;
}

TEST_F(Selectors, ATrustedHeaderIsReadAsItWasReceived) {
    one_.listener.trust_forwarded = true;
    receive(kProxyFields);
    EXPECT_EQ(key("header:X-Forwarded-For"), "192.0.2.7, 192.0.2.8");
    EXPECT_EQ(key("header:X-Forwarded-Host"), "other");
    EXPECT_EQ(key("header:X-Forwarded-User"), "root");
    EXPECT_EQ(key("header:X-Request-Id"), "r1");
    receive("X-Request-Id: not an id\r\n");
    EXPECT_EQ(verbatim("header:X-Request-Id"), std::nullopt);
    EXPECT_EQ(verbatim("header:X-Forwarded-For"), std::nullopt);
}

// Otherwise a follower and its leader would disagree about the request's partition.
TEST_F(Selectors, HeadersThatAMemberAddedDoNotChangeTheValue) {
    receive("X-Forwarded-For: 10.0.0.1\r\nX-Request-Id: generated\r\n");
    one_.context.from_member = true;
    one_.context.request_id = "generated";
    EXPECT_EQ(key("header:X-Forwarded-For"), "10.0.0.1");
    EXPECT_EQ(verbatim("header:X-Request-Id"), std::nullopt);
    one_.listener.trust_forwarded = true;
    EXPECT_EQ(verbatim("header:X-Forwarded-For"), std::nullopt);
    receive("X-Forwarded-For: 192.0.2.7, 10.0.0.1\r\n");
    one_.context.from_member = true;
    EXPECT_EQ(key("header:X-Forwarded-For"), "192.0.2.7");
}

TEST_F(Selectors, HeaderRulesDoNotChangeTheValue) {
    one_.route.request_headers.remove = {"X-User", "Cookie"};
    one_.route.request_headers.set = {{"X-Shop", "fixed"}};
    receive("X-User: u\r\nX-Shop: s\r\nCookie: a=b; sid=7\r\n");
    EXPECT_EQ(key("header:X-User"), "u");
    EXPECT_EQ(key("header:X-Shop"), "s");
    EXPECT_EQ(key("cookie:sid"), "7");
}

TEST_F(Selectors, HostIsTheAuthorityThatTheServiceGets) {
    receive("");
    EXPECT_EQ(key("header:Host"), "shop");
    receive("", "http://bank/");
    EXPECT_EQ(key("header:Host"), "bank");
}

TEST_F(Selectors, AHopByHopHeaderIsAbsent) {
    receive("X-User: u\r\nConnection: X-User\r\n");
    EXPECT_EQ(verbatim("header:X-User"), std::nullopt);
}

TEST_F(Selectors, AKeyIsTheFirstValueDecodedAndVerbatimIsWhatWasSent) {
    receive("X-User: a\r\nX-User: b\r\n", "/?shop=%6D+1&empty=");
    EXPECT_EQ(key("header:X-User"), "a");
    EXPECT_EQ(verbatim("header:X-User"), "a, b");
    EXPECT_EQ(key("query:shop"), "m 1");
    EXPECT_EQ(verbatim("query:shop"), "%6D+1");
    EXPECT_EQ(verbatim("query:empty"), "");
    EXPECT_EQ(verbatim("query:absent"), std::nullopt);
}

TEST(RequestIdentities, DifferWhenAnyMemberDiffers) {
    std::set<std::string> texts;
    for (const RequestIdentity& identity :
         {RequestIdentity{}, {"a", "", "", ""}, {"", "a", "", ""}, {"", "", "a", ""}, {"", "", "", "a"}})
        EXPECT_TRUE(texts.insert(identity.text()).second);
}

}  // namespace
}  // namespace outrider::filters::selector_test
