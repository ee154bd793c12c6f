// Which requests join others: what the filter reads from the head and the route. What makes two keys equal is
// collapse_test.cc's.
#include "tests/filters/filter_fixture.h"

namespace outrider::filters::collapse_filter_test {
namespace {

using test::OneRequest;

class CollapseFilter : public testing::Test {
  protected:
    CollapseFilter() { one_.route.collapse = config::CollapseSettings{}; }

    bool joins(const std::string& head) {
        (void)one_.ask(*filter_, head);
        return !one_.context.collapse_key.empty();
    }
    std::string key(const std::string& head) {
        return joins(head) ? std::string(one_.context.collapse_key) : "apart";
    }

    const std::unique_ptr<const Filter> filter_ = make_collapse();
    OneRequest one_;
};

std::string get(const std::string& fields = "", const std::string& target = "/a?b") {
    return "GET " + target + " HTTP/1.1\r\nHost: h\r\n" + fields;
}

TEST_F(CollapseFilter, CollapsesOnlyShareableRequests) {
    const std::pair<std::string, bool> rows[] = {
        {get(), true},
        {get("Accept: */*\r\n"), true},
        {"HEAD /a HTTP/1.1\r\nHost: h\r\n", true},
        {"OPTIONS /a HTTP/1.1\r\nHost: h\r\n", false},
        {"POST /a HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n", false},
        {"PUT /a HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n", false},
        {get("Content-Length: 3\r\n"), false},
        {get("Transfer-Encoding: chunked\r\n"), false},
        {get("Connection: upgrade\r\nUpgrade: websocket\r\n"), false},
        {get("Authorization: x\r\n"), false},
        {get("Cookie: a=b\r\n"), false},
        {get("X-Api-Key: 1\r\n"), false},
        {get("Connection: X-Api-Key\r\nX-Api-Key: 1\r\n"), true},  // which the application does not see
        {get("Range: bytes=0-1\r\n"), false},
        {get("Cache-Control: max-age=0\r\n"), false},
        {get("If-None-Match: \"x\"\r\n"), false},
    };
    for (const auto& [head, joined] : rows)
        EXPECT_EQ(joins(head), joined) << head;
}

TEST_F(CollapseFilter, IsSkippedWithoutCollapseSettings) {
    one_.route.collapse.reset();
    EXPECT_FALSE(joins(get()));
}

TEST_F(CollapseFilter, ARequestWithAnIdempotencyKeyIsRecordedByItself) {
    one_.keyed = true;
    EXPECT_FALSE(joins(get()));
}

TEST_F(CollapseFilter, TheKeyIsOfMethodHostTargetAndTheFieldsOfVary) {
    one_.route.collapse->vary = {"Authorization"};
    const std::string mine = get("Authorization: me\r\n");
    const std::string same[] = {"GET /a?b HTTP/1.1\r\nhost: H\r\nauthorization: me\r\nX-Other: 1\r\n",
                                "GET http://h/a?b HTTP/1.1\r\nHost: h\r\nAuthorization: me\r\n"};
    const std::string others[] = {get("Authorization: you\r\n"), get(), get("Authorization: me\r\n", "/a?c"),
                                  "HEAD /a?b HTTP/1.1\r\nHost: h\r\nAuthorization: me\r\n",
                                  "GET /a?b HTTP/1.1\r\nHost: i\r\nAuthorization: me\r\n"};
    const std::string wanted = key(mine);
    ASSERT_NE(wanted, "apart");
    for (const std::string& head : same)
        EXPECT_EQ(key(head), wanted) << head;
    for (const std::string& head : others)
        EXPECT_NE(key(head), wanted) << head;
}

TEST_F(CollapseFilter, ACredentialThatVaryNamesIsSharedWithItsEqualsOnly) {
    one_.route.collapse->vary = {"X-Api-Key"};
    EXPECT_EQ(key(get("X-Api-Key: 1\r\n")), key(get("X-Api-Key: 1\r\n")));
    EXPECT_NE(key(get("X-Api-Key: 1\r\n")), key(get("X-Api-Key: 2\r\n")));
    EXPECT_EQ(key(get("X-Api-Key: 1\r\nCookie: a=b\r\n")), "apart") << "another credential stands beside it";
}

TEST_F(CollapseFilter, AFieldThatIsNotPassedOnIsNotCompared) {
    one_.route.collapse->vary = {"X-Tenant"};
    EXPECT_EQ(key(get("Connection: X-Tenant\r\nX-Tenant: 1\r\n")), key(get()));
    EXPECT_NE(key(get("Connection: X-Tenant\r\nX-Tenant: 1\r\n")), key(get("X-Tenant: 1\r\n")));
}

TEST_F(CollapseFilter, PassedFieldsKeepRequestsApartExceptAddresses) {
    one_.listener.pass_forwarded = true;
    for (const std::string name :
         {"X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-Prefix", "Forwarded"})
        EXPECT_NE(key(get(name + ": a\r\n")), key(get(name + ": b\r\n"))) << name;
    EXPECT_EQ(key(get("X-Forwarded-For: 192.0.2.1\r\nX-Real-IP: 192.0.2.1\r\n")), key(get()));
}

TEST_F(CollapseFilter, WhatATrustedProxySaysOfTheTargetIsPartOfIt) {
    const std::string secure = get("X-Forwarded-Proto: https\r\n");
    const std::string tenant = get("X-Forwarded-Host: tenant\r\n");
    EXPECT_EQ(key(secure), key(get())) << "the field is not trusted";
    EXPECT_EQ(key(tenant), key(get()));
    one_.listener.trust_forwarded = true;
    EXPECT_NE(key(secure), key(get())) << "one of them may be redirected to https";
    EXPECT_NE(key(tenant), key(get()));
    EXPECT_EQ(key(get("X-Forwarded-Host: H\r\nX-Forwarded-Proto: http\r\n")), key(get()));
}

TEST_F(CollapseFilter, AKeyThatIsTooLongIsNotMade) {
    const std::string path(7 * 1024, 'x');
    EXPECT_TRUE(joins(get("", "/" + path)));
    one_.route.collapse->vary = {"X-Long"};
    EXPECT_FALSE(joins(get("X-Long: " + std::string(2048, 'y') + "\r\n", "/" + path)));
}

}  // namespace
}  // namespace outrider::filters::collapse_filter_test
