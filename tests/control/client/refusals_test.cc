// When no endpoint serves a call, the caller gets the most informative reason, and learns whether a write
// took effect.
#include <future>
#include <thread>

#include "tests/base/uv/free_port.h"
#include "tests/control/client/client_fixture.h"
#include "tests/control/client/refusing_server.h"
#include "tests/control/client/scripted_server.h"

namespace outrider::client::refusals_test {
namespace {

using namespace test;

// Sets up one server and two endpoints that refuse connections. The client's attempt timeout is `attempt`.
class Refusals : public ::testing::Test {
  protected:
    void serve(std::string response, Duration after, Duration attempt) {
        server_ = std::make_unique<RefusingServer>(std::move(response), after);
        ClientOptions options;
        options.endpoints = {uv::free_address().text(), server_->endpoint(), uv::free_address().text()};
        options.attempt_timeout = attempt;
        options.backoff = {.first = 10ms, .max = 50ms};
        client_ = std::make_unique<Client>(run_.loop(), options);
    }
    void TearDown() override {
        client_.reset();
        run_.settle();
    }
    template <typename Request>
    Reply<typename Rpc<Request>::Response> call(const Request& request, Duration timeout) {
        std::optional<Reply<typename Rpc<Request>::Response>> said;
        client_->call(request, {.timeout = timeout}, [&](const auto& reply) { said = reply; });
        EXPECT_TRUE(run_.until([&] { return said.has_value(); }));
        return said.value_or(Reply<typename Rpc<Request>::Response>{});
    }
    std::string no_leader() const { return server_->endpoint() + ": etcdserver: no leader"; }

    http::test::LoopRun run_;
    std::unique_ptr<RefusingServer> server_;
    std::unique_ptr<Client> client_;
};

// A retry would miss the deadline, and would turn the write's known outcome into an unknown one.
TEST_F(Refusals, RefusedWriteStaysRefusedAfterAnotherAttempt) {
    serve(RefusingServer::no_leader(), 500ms, 200ms);
    const auto reply = call(put("x", "y"), 900ms);
    EXPECT_EQ(reply.outcome, Outcome::kUnavailable) << reply.reason;
    EXPECT_EQ(reply.reason, no_leader());
    EXPECT_EQ(reply.endpoint, server_->endpoint());
    EXPECT_EQ(reply.code, 14);
    EXPECT_EQ(server_->requests(), 1);
}

// A write that is rejected immediately is retried until the deadline.
TEST_F(Refusals, AWriteThatIsRefusedAtOnceIsTriedAgain) {
    serve(RefusingServer::no_leader(), 0ms, 200ms);
    const auto reply = call(put("x", "y"), 500ms);
    EXPECT_EQ(reply.outcome, Outcome::kUnavailable) << reply.reason;
    EXPECT_EQ(reply.reason, no_leader());
    EXPECT_GT(server_->requests(), 1);
}

// The server simulates a load balancer whose first connection leads to a partitioned node. Calls overlap, so
// that connection is never idle.
TEST_F(Refusals, AfterNoLeaderANewConnectionReachesAnotherNodeOfTheBalancer) {
    std::thread::id first_connection;
    std::promise<void> ended;
    ScriptedServer balancer([&, end = ended.get_future().share()](int request, const std::string&) {
        if (request == 0) {
            first_connection = std::this_thread::get_id();
            return RefusingServer::no_leader();
        }
        if (std::this_thread::get_id() == first_connection) end.wait();
        return RefusingServer::http("200 OK", R"({"header":{"revision":"1"}})");
    });
    ClientOptions options;
    options.endpoints = {balancer.endpoint()};
    options.attempt_timeout = 1h;
    client_ = std::make_unique<Client>(run_.loop(), options);

    bool served = false;
    client_->call(get("refused"), {.timeout = 1h}, [&](const auto& reply) { served = reply.ok(); });
    client_->call(get("stuck"), {.timeout = 1h}, [](const auto&) {});
    EXPECT_TRUE(run_.until([&] { return served; })) << "the retry stayed on the first connection";
    client_.reset();
    ended.set_value();
}

TEST_F(Refusals, AReadReportsTheRefusalRatherThanAConnectFailure) {
    serve(RefusingServer::no_leader(), 0ms, 200ms);
    for (int i = 0; i < 3; ++i)
        EXPECT_EQ(call(get("x"), 200ms).reason, no_leader());
}

// The member's refusal takes longer than the attempt timeout, and no other endpoint is reachable.
TEST_F(Refusals, ReadWaitsForTheOnlyEndpointThatCouldRespond) {
    serve(RefusingServer::no_leader(), 500ms, 200ms);
    const auto reply = call(get("x"), 1500ms);
    EXPECT_EQ(reply.outcome, Outcome::kUnavailable);
    EXPECT_EQ(reply.reason, no_leader());
}

TEST_F(Refusals, TimeoutIsReportedInPreferenceToAConnectFailure) {
    serve(RefusingServer::no_leader(), 15s, 100ms);
    const auto reply = call(get("x"), 500ms);
    EXPECT_EQ(reply.reason, server_->endpoint() + ": no response in time");
    EXPECT_TRUE(reply.endpoint.empty());
    EXPECT_EQ(call(put("x", "y"), 500ms).outcome, Outcome::kUnknown);
}

// RFC 9110 section 15.6.2: a 501 means that the server does not support the method, so the write did not
// happen.
TEST_F(Refusals, AServerThatDoesNotKnowTheMethodDidNotWrite) {
    serve(RefusingServer::http("501 Unsupported method", "<p>no</p>"), 0ms, 200ms);
    const auto reply = call(put("x", "y"), 2s);
    EXPECT_EQ(reply.outcome, Outcome::kRefused);
    EXPECT_EQ(reply.reason, "the endpoint responded with HTTP status 501");
    EXPECT_EQ(reply.endpoint, server_->endpoint());
}

TEST_F(Refusals, AResponseThatExceedsTheLimitBeforeItsLastChunkIsRefused) {
    ScriptedServer server([](int, const std::string&) {
        return "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
               "a\r\n{\"header\":\r\n"
               "3\r\n{}}\r\n"
               "0\r\n\r\n";
    });
    ClientOptions options;
    options.endpoints = {server.endpoint()};
    options.response_bytes_max = 8;
    client_ = std::make_unique<Client>(run_.loop(), options);

    const auto reply = call(get("x"), 10s);
    EXPECT_EQ(reply.outcome, Outcome::kRefused);
    EXPECT_EQ(reply.reason, "the response is larger than 8 bytes");
}

}  // namespace
}  // namespace outrider::client::refusals_test
