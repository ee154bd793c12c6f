// Tests which requests are batchable, and which may share a call. batch_test.cc tests when a call is sent,
// and batch_format_test.cc its body.
#include "filters/batch/batch_headers.h"
#include "tests/filters/filter_fixture.h"

namespace outrider::filters::batch_filter_test {
namespace {

using test::OneRequest;

class BatchFilter : public testing::Test {
  protected:
    BatchFilter() { one_.route.batch = config::BatchSettings{.path = "/bulk"}; }

    bool gathers(const std::string& head) {
        (void)one_.ask(*filter_, head);
        return !one_.context.batch_group.empty();
    }
    std::string group(const std::string& head) {
        return gathers(head) ? std::string(one_.context.batch_group) : "apart";
    }

    const std::unique_ptr<const Filter> filter_ = make_batch();
    OneRequest one_;
};

std::string post(const std::string& fields = "", const std::string& target = "/orders",
                 const std::string& type = "application/json") {
    return "POST " + target + " HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\nContent-Type: " + type + "\r\n" +
           fields;
}

TEST_F(BatchFilter, BatchesOnlyEligibleRequests) {
    constexpr bool kBatched = true;
    constexpr bool kAlone = false;
    const std::pair<std::string, bool> rows[] = {
        {post(), kBatched},
        {post("", "/orders", "Application/JSON; charset=utf-8"), kBatched},
        {post("", "/orders", "application/problem+json"), kBatched},
        {"POST /o HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n",
         kBatched},
        {post("", "/orders", "text/plain"), kAlone},
        {post("", "/orders", "+json"), kAlone},
        {post("", "/orders", "application/jsonp"), kAlone},
        {post("", "/orders?x=1"), kAlone},
        {post("Content-Encoding: gzip\r\n"), kBatched},
        {post("Content-Encoding: gzip\r\nContent-Encoding: gzip\r\n"), kAlone},
        {"POST /o HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\n", kAlone},  // no body
        {"PUT /o HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: 2\r\n", kAlone},
        {"GET /o HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\n", kAlone},
        {"POST /o HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n", kAlone},  // no Content-Type
    };
    for (const auto& [head, gathered] : rows)
        EXPECT_EQ(gathers(head), gathered) << head;
}

TEST_F(BatchFilter, IsSkippedWithoutBatchSettings) {
    one_.route.batch.reset();
    EXPECT_FALSE(gathers(post()));
}

TEST_F(BatchFilter, KeyThatTheRouteDoesNotStoreIsLeftForTheService) {
    EXPECT_FALSE(gathers(post("Idempotency-Key: \"1\"\r\n")));
    one_.route.idempotency = config::IdempotencySettings{};
    one_.route.idempotency->key = {{config::Selector::Kind::kHeader, "X-Once"}};
    EXPECT_FALSE(gathers(post("X-Once: 1\r\n")));
    one_.keyed = true;
    one_.route.batch->atomic = true;
    EXPECT_TRUE(gathers(post("X-Once: 1\r\n")));
    // The service would mistake one client's idempotency key for the key of the whole call.
    EXPECT_FALSE(gathers(post("X-Once: 1\r\nIdempotency-Key: \"1\"\r\n")));
}

TEST_F(BatchFilter, AHeaderThatIsOnlyAPartOfTheKeyReachesTheService) {
    one_.route.idempotency = config::IdempotencySettings{};
    one_.route.idempotency->key = {{config::Selector::Kind::kHeader, "X-Tenant"},
                                   {config::Selector::Kind::kJson, "/id"}};
    one_.keyed = true;
    one_.route.batch->atomic = true;
    EXPECT_FALSE(gathers(post("X-Tenant: 1\r\n")));
}

// These are the values of Pair::share.
constexpr bool kTogether = true;
constexpr bool kApart = false;

struct Pair {
    const char* what;
    std::string one, other;
    bool share;
};

void check(OneRequest& one, const Filter& filter, const std::vector<Pair>& rows) {
    for (const Pair& row : rows) {
        std::string groups[2];
        for (int i = 0; i < 2; ++i) {
            (void)one.ask(filter, i == 0 ? row.one : row.other);
            groups[i] = std::string(one.context.batch_group);
            ASSERT_FALSE(groups[i].empty()) << row.what;
            const config::NodeSettings node;
            one.context.node = &node;
            one.context.peer_ip = "10.0.0.1";
            (void)make_forwarding()->on_request(one.context);
            (void)make_header_rules()->on_request(one.context);
            append_addresses(groups[i], one.context);
        }
        EXPECT_EQ(groups[0] == groups[1], row.share) << row.what;
    }
}

TEST_F(BatchFilter, OnlyEqualForwardedHeadersShareABatch) {
    check(
        one_, *filter_,
        {{"the same", post(), post(), kTogether},
         {"another path", post(), post("", "/carts"), kApart},
         {"another host", post(),
          "POST /orders HTTP/1.1\r\nHost: i\r\nContent-Length: 2\r\nContent-Type: application/json\r\n",
          kApart},
         {"another user", post("Authorization: a\r\n"), post("Authorization: b\r\n"), kApart},
         {"a user and anonymous", post("Authorization: a\r\n"), post(), kApart},
         {"another session", post("Cookie: a=1\r\n"), post("Cookie: a=2\r\n"), kApart},
         {"any field", post("X-Tenant: 1\r\n"), post("X-Tenant: 2\r\n"), kApart},
         {"names in any case", post("X-Tenant: 1\r\n"), post("x-tenant: 1\r\n"), kTogether},
         {"values that only look the same when joined", post("A: b\r\nC: d\r\n"), post("A: b1:C1:d\r\n"),
          kApart},
         {"request ids", post("X-Request-Id: a\r\n"), post("X-Request-Id: b\r\n"), kTogether},
         {"traces", post("Traceparent: a\r\nTracestate: a\r\n"), post(), kTogether},
         {"Sentry's baggage", post("Baggage: sentry-trace_id=1, t=1\r\n"), post("Baggage: t=1\r\n"),
          kTogether},
         {"other baggage", post("Baggage: sentry-trace_id=1,t=1\r\n"), post("Baggage: t=2\r\n"), kApart},
         {"what they accept as coding", post("Accept-Encoding: gzip\r\n"), post(), kTogether},
         {"types with parameters", post("", "/orders", "application/json; charset=utf-8"), post(), kTogether},
         {"lengths and framing", post(),
          "POST /orders HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nTransfer-Encoding: "
          "chunked\r\n",
          kTogether},
         {"hop-by-hop fields", post("Connection: close, X-Hop\r\nX-Hop: 1\r\n"), post(), kTogether}});
}

TEST_F(BatchFilter, FormatsThatKeepTheRequestsFormCompareQueryAndContentType) {
    one_.route.batch->queries = {"", "db=a", "db=b"};
    for (const auto format : {BatchFormat::kLines, BatchFormat::kJsonField}) {
        one_.route.batch->format = format;
        check(
            one_, *filter_,
            {{"the same", post("", "/w?db=a", "text/plain"), post("", "/w?db=a", "text/plain"), kTogether},
             {"another query", post("", "/w?db=a"), post("", "/w?db=b"), kApart},
             {"no query", post("", "/w?db=a"), post("", "/w"), kApart},
             {"another type", post("", "/w", "text/csv"), post("", "/w", "text/csv; charset=latin1"), kApart},
             {"another user", post("Authorization: a\r\n"), post("Authorization: b\r\n"), kApart}});
        EXPECT_TRUE(gathers("POST /o HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n"));
        EXPECT_FALSE(gathers(post("Content-Encoding: br\r\n")));
        EXPECT_FALSE(gathers(post("Content-MD5: a\r\n")));
        EXPECT_FALSE(gathers(post("", "/w", "Multipart/form-data; boundary=a")));
    }
}

TEST_F(BatchFilter, LinesNeedAQueryThatIsListedOrAbsent) {
    one_.route.batch = config::BatchSettings{.format = BatchFormat::kLines, .ignore_query = {"id"}};
    EXPECT_TRUE(gathers(post("", "/w")));
    EXPECT_TRUE(gathers(post("", "/w?id=1")));
    EXPECT_FALSE(gathers(post("", "/w?format=csv")));
    EXPECT_EQ(one_.context.why_unbatched, BatchOutcome::kQuery);
    for (const auto format : {BatchFormat::kInflux, BatchFormat::kJsonField}) {
        one_.route.batch->format = format;
        EXPECT_TRUE(gathers(post("", "/w?format=csv")));
    }
    one_.route.batch = config::BatchSettings{.format = BatchFormat::kLines, .queries = {"format=csv"}};
    EXPECT_TRUE(gathers(post("", "/w?format=csv")));
    EXPECT_FALSE(gathers(post("", "/w")));
}

TEST_F(BatchFilter, ForwardingHeadersSeparateBatchesIfTheServiceGetsThem) {
    const std::vector<Pair> strangers = {
        {"forwarding", post("X-Forwarded-For: 1.1.1.1\r\n"), post("X-Forwarded-For: 2.2.2.2\r\n"), kTogether},
        {"dropped", post("X-Real-IP: 1.1.1.1\r\n"), post("X-Real-IP: 2.2.2.2\r\n"), kTogether},
        {"own fields", post("Outrider-Session: a\r\n"), post("Outrider-Session: b\r\n"), kTogether}};
    check(one_, *filter_, strangers);
    one_.listener.pass_forwarded = true;
    const std::vector<Pair> passed = {
        {"passed", post("X-Forwarded-For: 1.1.1.1\r\n"), post("X-Forwarded-For: 2.2.2.2\r\n"), kApart},
        {"nginx's address", post("X-Real-IP: 1.1.1.1\r\n"), post("X-Real-IP: 2.2.2.2\r\n"), kApart},
        {"one address", post("X-Real-IP: 1.1.1.1\r\n"), post("x-real-ip: 1.1.1.1\r\n"), kTogether},
        {"RFC 7239", post("Forwarded: for=_a;host=a\r\n"), post("Forwarded: for=_b;host=a\r\n"), kApart},
        {"its host", post("Forwarded: for=_a;host=a\r\n"), post("Forwarded: for=_a;host=b\r\n"), kApart},
        {"a scheme", post("X-Forwarded-Proto: http\r\n"), post("X-Forwarded-Proto: https\r\n"), kApart},
        {"a user", post("X-Forwarded-User: a\r\n"), post("X-Forwarded-User: b\r\n"), kApart},
        {"a note", post("X-Retry-Count: 0\r\n"), post("X-Retry-Count: 1\r\n"), kApart}};
    check(one_, *filter_, passed);
    one_.listener.trust_forwarded = true;
    const std::vector<Pair> trusted = {
        {"forwarding", post("X-Forwarded-For: 1.1.1.1\r\n"), post("X-Forwarded-For: 2.2.2.2\r\n"), kApart},
        {"own fields", post("Outrider-Session: a\r\n"), post("Outrider-Session: b\r\n"), kApart},
        {"deadlines", post("Outrider-Deadline-Ms: 100\r\n"), post("Outrider-Deadline-Ms: 200\r\n"),
         kTogether}};
    check(one_, *filter_, trusted);
}

TEST_F(BatchFilter, AddressesThatTheRouteRemovesDoNotSeparateBatches) {
    one_.route.request_headers.remove = {"x-forwarded-for", "Forwarded"};
    const std::vector<Pair> rows = {
        {"removed", post("X-Forwarded-For: 1.1.1.1\r\n"), post("X-Forwarded-For: 2.2.2.2\r\n"), kTogether},
        {"RFC 7239", post("Forwarded: for=_a\r\n"), post("Forwarded: for=_b\r\n"), kTogether},
        {"kept", post("CF-Connecting-IP: 1.1.1.1\r\n"), post("CF-Connecting-IP: 2.2.2.2\r\n"), kApart}};
    one_.listener.pass_forwarded = true;
    check(one_, *filter_, rows);
    one_.listener.trust_forwarded = true;
    check(one_, *filter_, rows);
}

TEST_F(BatchFilter, IdempotencyKeysDoNotSeparateBatches) {
    one_.route.idempotency = config::IdempotencySettings{};
    one_.keyed = true;
    one_.route.batch->atomic = true;
    check(one_, *filter_,
          {{"keys", post("Idempotency-Key: \"1\"\r\n"), post("Idempotency-Key: \"2\"\r\n"), kTogether}});
}

TEST_F(BatchFilter, OversizedHeadersBypassBatching) {
    EXPECT_TRUE(gathers(post("X-Long: " + std::string(8000, 'x') + "\r\n")));
    EXPECT_FALSE(gathers(post("X-Long: " + std::string(8200, 'x') + "\r\n")));
}

}  // namespace
}  // namespace outrider::filters::batch_filter_test
