// An endpoint passes to another control plane after the client's first survey. The servers are scripted, so
// that a test decides which endpoint serves each call.
#include <atomic>

#include "tests/control/client/client_fixture.h"
#include "tests/control/client/refusing_server.h"

namespace outrider::client::two_clusters_test {
namespace {

using namespace test;

// Endpoints 1 and 2 belong to cluster 1, and serve only the status call. So every other call ends up at
// endpoint 0, which belongs to cluster 2 once the fixture has been set up.
class TwoClusters : public ::testing::Test {
  protected:
    void SetUp() override {
        ASSERT_TRUE(bench_.run.until([&] {
            bench_.client->has_usable_endpoint();  // begins the survey
            return bench_.client->cluster_choice().usable().count() == 3 &&
                   bench_.client->cluster_choice().followed() == 1;
        }));
        reassigned_cluster_ = 2;
    }

    static std::string respond(const std::string& head, int cluster, bool serves) {
        const std::string header =
            R"("header":{"cluster_id":")" + std::to_string(cluster) + R"(","revision":"5"})";
        const auto ok = [](const std::string& body) { return RefusingServer::http("200 OK", body + "\n"); };
        if (head.starts_with("POST /v3/maintenance/status")) return ok("{" + header + R"(,"leader":"1"})");
        if (!serves) return RefusingServer::no_leader();
        if (head.starts_with("POST /v3/lease/keepalive"))
            return ok(R"({"result":{)" + header + R"(,"TTL":"9"}})");
        if (head.starts_with("POST /v3/watch"))
            return ok(R"({"result":{)" + header +
                      R"(,"events":[{"kv":{"key":"YQ==","mod_revision":"5"}}]}})");
        return ok("{" + header + "}");
    }

    std::size_t foreign_calls(const std::string& path) {
        const std::vector<std::string> heads = reassigned_.heads();
        return static_cast<std::size_t>(std::ranges::count_if(
            heads, [&](const std::string& head) { return head.starts_with("POST " + path); }));
    }

    std::atomic<int> reassigned_cluster_ = 1;
    ScriptedServer reassigned_{
        [this](int, const std::string& head) { return respond(head, reassigned_cluster_, /*serves=*/true); }};
    ScriptedServer second_{[](int, const std::string& head) { return respond(head, 1, /*serves=*/false); }};
    ScriptedServer third_{[](int, const std::string& head) { return respond(head, 1, /*serves=*/false); }};
    Bench bench_{{reassigned_.endpoint(), second_.endpoint(), third_.endpoint()}};
};

TEST_F(TwoClusters, WriteToAnotherClusterHasAnUnknownOutcomeAndIsTheLastOne) {
    const auto reply = bench_.call(put("a", "1"));
    EXPECT_EQ(reply.outcome, Outcome::kUnknown);
    EXPECT_NE(reply.reason.find("different control planes"), std::string::npos) << reply.reason;

    EXPECT_FALSE(bench_.call(put("a", "2"), {.timeout = 300ms}).ok());
    EXPECT_EQ(foreign_calls("/v3/kv/put"), 1U);
}

TEST_F(TwoClusters, KeepAliveFromAnotherClusterIsDiscarded) {
    bool renewed = false;
    const CallId call =
        bench_.client->call(v3::LeaseKeepAliveRequest(), {.timeout = 1h, .lane = Lane::kLeases},
                            [&](const auto& reply) { renewed = reply.ok(); });
    EXPECT_TRUE(bench_.run.until([&] { return renewed || bench_.client->cluster_choice().ids_differ(); }));
    EXPECT_FALSE(renewed) << "a foreign node renewed the lease";
    bench_.client->cancel(call);
}

TEST_F(TwoClusters, WatchDiscardsTheEventsOfAnotherCluster) {
    Observed observed(bench_, "a", WatchCursor::First::kRevision, {2});
    EXPECT_TRUE(bench_.run.until(
        [&] { return !observed.state.empty() || bench_.client->cluster_choice().ids_differ(); }));
    EXPECT_TRUE(observed.state.empty()) << "the watch delivered a foreign event";
    EXPECT_EQ(foreign_calls("/v3/watch"), 1U);
}

TEST_F(TwoClusters, CallToANamedEndpointIsExempt) {
    const auto reply = bench_.call(get("a"), {.endpoint = 0});
    ASSERT_TRUE(reply.ok()) << reply.reason;
    EXPECT_EQ(reply.body.header().cluster_id(), 2U);
}

}  // namespace
}  // namespace outrider::client::two_clusters_test
