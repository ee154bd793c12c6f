#include "filters/batch/batch_headers.h"

#include "tests/filters/filter_fixture.h"

namespace outrider::filters::batch_headers_test {
namespace {

class BatchHeaders : public testing::Test {
  protected:
    BatchHeaders() {
        one_.route.batch.emplace();
        request("");
    }

    void request(const std::string& fields) {
        (void)one_.ask(*filter_, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n" + fields);
    }

    // Records a response with these header lines. Returns the lines that the clients of a shared call get.
    std::string respond(const std::string& fields, int status = 200) {
        const std::string text =
            "HTTP/1.1 " + std::to_string(status) + " X\r\nContent-Length: 0\r\n" + fields + "\r\n";
        const http::ParserLimits limits;
        http::ParserScratch scratch;
        http::Http1Parser parser(http::Http1Parser::Side::kResponse, limits, scratch);
        EXPECT_EQ(parser.step(text).kind, http::Step::Kind::kHead) << text;
        std::string passed;
        for (const auto& [name, value] : fields_for_all_clients(parser.response(), history_))
            passed.append(name).append(": ").append(value).append("\r\n");
        if (status == 200) history_.headers.record(line_hashes(parser.response()));
        history_.gives_sessions |= gives_session(parser.response(), one_.context);
        return passed;
    }

    bool goes_alone_after(const std::string& fields, int status = 200) {
        history_ = {};
        respond(fields, status);
        return may_get_session(one_.context, history_);
    }

    const std::unique_ptr<const Filter> filter_ = make_batch();
    test::OneRequest one_;
    ResponseHistory history_;
};

TEST_F(BatchHeaders, AHeaderIsSharedOnlyIfEveryEarlierSuccessHadItsValue) {
    EXPECT_EQ(respond("A: 1\r\nB: 1\r\nC: 1\r\n"), "");
    EXPECT_EQ(respond("a: 1\r\nA: 2\r\nB: 2\r\nD: 1\r\n"), "a: 1\r\n");
    EXPECT_EQ(respond("A: 1\r\nA: 2\r\nB: 1\r\nB: 2\r\nC: 1\r\nD: 1\r\n"), "A: 1\r\n");
}

TEST_F(BatchHeaders, HeadersAboutTheServerMayVary) {
    for (const std::string name : {"Date", "content-type", "Cache-Control", "Vary", "Allow", "Retry-After",
                                   "WWW-Authenticate", "Access-Control-Allow-Credentials", "RateLimit",
                                   "X-Rate-Limit-Reset", "X-RateLimit-Limit-Tokens"}) {
        EXPECT_EQ(respond(name + ": a\r\n"), name + ": a\r\n");
        EXPECT_EQ(respond(name + ": b\r\n"), name + ": b\r\n");
    }
    EXPECT_FALSE(history_.gives_sessions);
}

TEST_F(BatchHeaders, ASessionIsNotSharedEvenIfItNeverVaried) {
    const std::string fields = "Set-Cookie: s=1\r\nX-Auth-Token: 1\r\nETag: 1\r\nX-Max-Tokens: 512\r\n";
    respond(fields);
    EXPECT_EQ(respond(fields), "X-Max-Tokens: 512\r\n");
}

TEST_F(BatchHeaders, CookiesAndTokensAreSessions) {
    for (const char* fields : {"Set-Cookie: a=b\r\n", "Authorization: a\r\n", "X-Session-Id: 7\r\n",
                               "X-CSRF-Token: a\r\n", "X-Tokens: a\r\n"}) {
        EXPECT_TRUE(goes_alone_after(fields)) << fields;
        EXPECT_TRUE(goes_alone_after(fields, 302)) << fields;
    }
    for (const char* fields :
         {"X-Order: 7\r\n", "X-Prompt-Tokens: 7\r\n", "X-Token-Count: 7\r\n", "Signature: a\r\n"})
        EXPECT_FALSE(goes_alone_after(fields)) << fields;
}

TEST_F(BatchHeaders, OnlyAnonymousClientsGoAlone) {
    const std::string cookie = "Set-Cookie: a=b\r\n";
    one_.route.idempotency.emplace();
    for (const char* fields : {"Cookie: consent=yes\r\n", "Idempotency-Key: 1\r\n"}) {
        request(fields);
        EXPECT_TRUE(goes_alone_after(cookie)) << fields;
    }
    request("Authorization: a\r\n");
    EXPECT_FALSE(may_get_session(one_.context, history_));
    EXPECT_FALSE(goes_alone_after(cookie));
    EXPECT_FALSE(history_.gives_sessions);
    request("");
    one_.context.caller = "billing";
    EXPECT_FALSE(goes_alone_after(cookie));
}

TEST_F(BatchHeaders, SomeRoutesIgnoreSessions) {
    const std::string cookie = "Set-Cookie: a=b\r\n";
    using enum BatchFormat;
    for (const BatchFormat format : {kJsonArray, kNdjson, kJsonRpc, kLines, kInflux, kJsonField}) {
        one_.route.batch->format = format;
        EXPECT_EQ(goes_alone_after(cookie), format == kJsonArray || format == kNdjson || format == kJsonRpc);
    }
    one_.route.batch = config::BatchSettings{.envelope = true};
    EXPECT_FALSE(goes_alone_after(cookie));
    one_.route.batch.emplace();
    one_.route.safe = true;
    EXPECT_FALSE(goes_alone_after(cookie));
}

}  // namespace
}  // namespace outrider::filters::batch_headers_test
