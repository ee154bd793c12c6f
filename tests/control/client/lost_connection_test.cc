// Breaks the connection while each kind of call is in flight, in each way, and checks the call's outcome and
// how often it was sent.
#include <atomic>

#include "control/api/errors.h"
#include "control/client/transact.h"
#include "tests/control/client/client_fixture.h"
#include "tests/control/client/refusing_server.h"
#include "tests/control/client/scripted_server.h"

namespace outrider::client::lost_connection_test {
namespace {

using namespace test;

// This timeout does not expire, even if the machine stalls.
constexpr Duration kNever = 1h;

// This response fits every call. A renewal expects its fields inside "result".
const std::string kSuccess = RefusingServer::http(
    "200 OK", R"({"header":{"revision":"7"},"session":"1","TTL":"3600","result":{"TTL":"3600"}})");

// The first closes the connection, and the second makes the client close it.
const std::string kBreaks[] = {"", "this is not HTTP\r\n\r\n"};

// This response never ends, and its connection stays open.
const std::string kUnfinished = "HTTP/1.1 200 OK\r\n";

// Runs a client against a server that gives these responses to the requests for `path`. All other requests
// succeed.
class Breaking {
  public:
    Breaking(const std::string& path, std::vector<std::string> responses, Duration call_timeout = kNever,
             Duration attempt_timeout = kNever)
        : server_([this, path, responses = std::move(responses)](int, const std::string& head) {
              if (!head.starts_with("POST " + path)) return kSuccess;
              const std::size_t turn = sent++;
              return responses[std::min(turn, responses.size() - 1)];
          }) {
        ClientOptions options;
        options.endpoints = {server_.endpoint()};
        options.call_timeout = call_timeout;
        options.attempt_timeout = attempt_timeout;
        options.connect_timeout = kNever;
        options.backoff = {.first = 1ms, .max = 10ms};
        client = std::make_unique<Client>(run.loop(), options);
    }
    ~Breaking() {
        client.reset();
        run.settle();
    }

    template <typename Request>
    std::optional<Outcome> outcome_of(const Request& request, const CallOptions& options) {
        std::optional<Outcome> outcome;
        client->call(request, options, [&](const auto& reply) { outcome = reply.outcome; });
        EXPECT_TRUE(run.until([&] { return outcome.has_value(); }));
        return outcome;
    }

    std::vector<std::string> heads() { return server_.heads(); }

    std::atomic<std::size_t> sent = 0;
    http::test::LoopRun run;
    std::unique_ptr<Client> client;

  private:
    ScriptedServer server_;
};

template <typename Request>
void expect_after_each_break(const CallOptions& options, Outcome outcome, std::size_t sent) {
    for (const std::string& broken : kBreaks) {
        SCOPED_TRACE(std::string(Rpc<Request>::kPath) + " gets \"" + broken + "\"");
        Breaking server(Rpc<Request>::kPath, {broken, kSuccess});
        EXPECT_EQ(server.outcome_of(Request(), options), outcome);
        EXPECT_EQ(server.sent, sent);
    }
}

TEST(LostConnection, OnlyACallThatIsSafeToRepeatIsSentAgain) {
    expect_after_each_break<v3::RangeRequest>({}, Outcome::kOk, 2);
    expect_after_each_break<v3::PutRequest>({.repeatable = true}, Outcome::kOk, 2);
    expect_after_each_break<v3::PutRequest>({.once = true}, Outcome::kOk, 2);
    expect_after_each_break<v3::PutRequest>({}, Outcome::kUnknown, 1);
    expect_after_each_break<v3::DeleteRangeRequest>({}, Outcome::kUnknown, 1);
}

// A new session would not recognize the write as a duplicate of the attempt that timed out.
TEST(LostConnection, AWriteThatTimedOutIsNotRepeatedInANewSession) {
    const api::HttpResponse expired = api::refuse(store::Status::kSessionUnknown);
    const std::string refusal =
        RefusingServer::http(std::to_string(expired.status) + " Refused", expired.body);
    Breaking server(Rpc<v3::PutRequest>::kPath, {kUnfinished, refusal}, kNever, /*attempt_timeout=*/50ms);
    EXPECT_EQ(server.outcome_of(v3::PutRequest(), {.once = true}), Outcome::kUnknown)
        << "the attempt that timed out may have taken effect";
}

TEST(LostConnection, ALeaseWhoseGrantWasNotAcknowledgedIsAdopted) {
    const api::HttpResponse exists = api::refuse(store::Status::kLeaseExists);
    Breaking server(Rpc<v3::LeaseGrantRequest>::kPath,
                    {"", RefusingServer::http(std::to_string(exists.status) + " Refused", exists.body)});
    const Lease lease(*server.client, {}, [] {}, [](const std::string& reason) { ADD_FAILURE() << reason; });
    EXPECT_TRUE(server.run.until([&] { return lease.held() || server.sent > 2; }));
    EXPECT_TRUE(lease.held());
}

TEST(LostConnection, ARevocationWithoutAResponseIsNotConfirmed) {
    Breaking server(Rpc<v3::LeaseRevokeRequest>::kPath, {""}, 200ms);
    Lease lease(*server.client, {}, [] {}, [](const std::string& reason) { ADD_FAILURE() << reason; });
    ASSERT_TRUE(server.run.until([&] { return lease.held(); }));
    std::optional<bool> confirmed;
    lease.release([&](bool gone) { confirmed = gone; });
    ASSERT_TRUE(server.run.until([&] { return confirmed.has_value(); }));
    EXPECT_FALSE(*confirmed);
}

TEST(LostConnection, AWatchStartsAgainWhenItsReadOrItsStreamBreaks) {
    for (const char* path : {Rpc<v3::RangeRequest>::kPath, "/v3/watch"}) {
        SCOPED_TRACE(path);
        Breaking server(path, {""});
        WatchOptions options;
        options.cursor.range = {"k", ""};
        options.check_timeout = 50ms;
        // A break does not count if only the timeout of the stream reveals it.
        int noticed = 0;
        const Watch watch(
            *server.client, options, [](const WatchUpdate&) {},
            [&](const std::string& reason) { noticed += !reason.ends_with("not confirmed in time"); });
        ASSERT_TRUE(server.run.until([&] { return noticed >= 2 && server.sent >= 2; }));
    }
}

// The control plane may have been restored from a backup while the stream was down.
TEST(LostConnection, AWatchChecksTheRevisionBeforeItResumes) {
    Breaking server("/v3/watch", {""});
    WatchOptions options;
    options.cursor.range = {"k", ""};
    const Watch watch(*server.client, options, [](const WatchUpdate&) {});
    ASSERT_TRUE(server.run.until([&] { return server.sent >= 2; }));
    const auto is_read = [](const std::string& head) { return head.starts_with("POST /v3/kv/range"); };
    EXPECT_GE(std::ranges::count_if(server.heads(), is_read), 2);
}

TEST(LostConnection, ATransactionWithoutAResponseIsAnError) {
    Breaking server(Rpc<v3::TxnRequest>::kPath, {""});
    std::optional<bool> succeeded;
    transact(*server.client, {}, 50ms, [&](const auto& result) { succeeded = result.ok(); });
    ASSERT_TRUE(server.run.until([&] { return succeeded.has_value(); }));
    EXPECT_FALSE(*succeeded);
}

}  // namespace
}  // namespace outrider::client::lost_connection_test
