// Tests connections whose requests do not fit into their share of a turn (base/uv/fair_share.h). The handlers
// stay busy for a whole share, so a slow machine can only make a connection postpone earlier.
#include "base/http/metrics_page.h"
#include "base/http2/server.h"
#include "tests/base/http/server_fixture.h"

namespace outrider::http::test::postponed_input_test {
namespace {

class PostponedRequests : public ServerFixture {
  protected:
    // Sends `count` slow requests in one write, followed by `tail`. Returns the responses that they must get.
    std::string send_slow_requests(int count, std::string_view tail = "") {
        std::string requests;
        std::string responses;
        for (int i = 0; i < count; ++i) {
            const std::string target = "/" + std::to_string(i);
            scripts_[target].request = [this](ScriptedExchange& exchange) {
                ++requests_by_turn_[run_.loop().turn()];
                stay_busy_for(uv::FairShare::kPerTurn);
                exchange.respond(200, exchange.story.target);
            };
            requests += get(target);
            responses += ok(target);
        }
        connect();
        client().send(requests.append(tail));
        return responses;
    }

    std::map<std::uint64_t, int> requests_by_turn_;
};

TEST_F(PostponedRequests, StartInLaterTurnsAndKeepTheirOrderAfterAHalfClose) {
    const std::string responses = send_slow_requests(9);
    client().half_close();
    ASSERT_TRUE(until([&] { return client().over(); }));
    EXPECT_EQ(client().take(), responses);
    for (const auto& [turn, requests] : requests_by_turn_)
        EXPECT_LE(requests, 2) << "too many requests in turn " << turn;
}

TEST_F(PostponedRequests, ATruncatedRequestAmongThemEndsTheConnectionAfterAHalfClose) {
    const std::string upload = post("/upload", "body");
    const std::string responses = send_slow_requests(7, upload.substr(0, upload.size() - 1));
    client().half_close();
    ASSERT_TRUE(until([&] { return closed() && client().over(); }));
    EXPECT_EQ(client().take(), responses);
    EXPECT_EQ(story("/upload").abort_reason, AbortReason::kClientGone);
}

TEST_F(PostponedRequests, KeepTheirConnectionFromBeingIdle) {
    limits_.idle_timeout = 1ms;
    const std::string responses = send_slow_requests(7);
    ASSERT_TRUE(until([&] { return has_story("/0"); }));
    ASSERT_FALSE(closed()) << "closed as idle";
    EXPECT_FALSE(connection().idle_since());
    ASSERT_TRUE(until([&] { return client().over(); }));
    EXPECT_EQ(client().take(), responses) << "closed as idle";
}

TEST_F(PostponedRequests, AreServedDuringADrain) {
    const std::string responses = send_slow_requests(7, get("/last"));
    ASSERT_TRUE(until([&] { return has_story("/0"); }));
    run_.in_event([&] { connection().drain(); });
    ASSERT_TRUE(until([&] { return client().over(); }));
    EXPECT_EQ(client().take(), responses + closing("GET /last"));
}

TEST_F(PostponedRequests, NeverStartAfterAnEviction) {
    send_slow_requests(9);
    ASSERT_TRUE(until([&] { return has_story("/0"); }));
    run_.in_event([&] { EXPECT_TRUE(connection().evict(0)) << "the lost requests are reported"; });
    EXPECT_TRUE(until([&] { return closed(); }));
    settle();
    EXPECT_FALSE(has_story("/8"));
    EXPECT_EQ(run_.loop().budget().bytes(), 0);
}

// ---- HTTP/2 -----------------------------------------------------------------------------------------------

constexpr int kStepStreams = http2::FrameMonitor::kRequestsPerStep;

// Answers each request with 204. One step of requests takes a whole share.
class SlowServer final : public http2::Server, private RequestHandler {
  public:
    explicit SlowServer(uv::Loop& loop)
        : http2::Server(loop, {.parser = {}, .header_timeout = 20s, .idle_timeout = 20s}) {}
    AcceptedConnection& connection() { return *connections_.front(); }

    std::map<std::uint64_t, int> requests_by_turn;
    int requests = 0;

  private:
    RequestHandler& new_handler(AcceptedConnection&, ServerStream& stream) override {
        newest_ = &stream;
        return *this;
    }
    void on_request() override {
        ++requests;
        ++requests_by_turn[loop_.turn()];
        stay_busy_for(uv::FairShare::kPerTurn / kStepStreams);
        newest_->respond(204, "", 0, [](HeadWriter&) {});
    }
    void on_request_body(std::span<const std::string_view>) override {}
    void on_request_end(std::span<const Field>) override {}
    void on_bad_request(int, const char* reason) override { ADD_FAILURE() << reason; }
    void on_aborted(AbortReason) override {}
    void on_closed() override {}

    ServerStream* newest_ = nullptr;
};

class PostponedStreams : public testing::Test {
  protected:
    static constexpr int kStreams = 12 * kStepStreams;

    // Sends all requests in one write, and waits for the first of them to start.
    void SetUp() override {
        ASSERT_TRUE(server.listen(*uv::SocketAddress::parse("127.0.0.1", 0)));
        const int fd = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        const uv::SocketAddress address = server.address();
        ASSERT_EQ(::connect(fd, address.raw(), address.size()), 0);
        client.emplace(run.loop(), fd);

        std::string frames("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0", 33);
        for (int i = 0; i < kStreams; ++i) {
            frames.append("\0\0\6\1\5\0\0\0", 8);
            frames += static_cast<char>(2 * i + 1);
            frames += "\x82\x86\x84\1\1h";  // GET http://h/
        }
        client->send(frames);
        ASSERT_TRUE(run.until([&] { return server.requests != 0; }));
    }
    void TearDown() override {
        client.reset();
        run.in_event([&] { server.kill(); });
        EXPECT_TRUE(run.until([&] { return server.connections() == 0; }));
        EXPECT_EQ(run.loop().budget().bytes(), 0);
    }

    // Counts the HEADERS frames that the client has received.
    int responses() const {
        int count = 0;
        for (std::string_view rest = client->received(); rest.size() >= 9;) {
            count += rest[3] == 1 ? 1 : 0;
            rest.remove_prefix(std::min<std::size_t>(rest.size(), 9 + static_cast<std::uint8_t>(rest[2])));
        }
        return count;
    }

    LoopRun run;
    SlowServer server{run.loop()};
    std::optional<Peer> client;
};

TEST_F(PostponedStreams, StartInLaterTurnsAndGetTheirResponsesAfterAHalfClose) {
    client->half_close();
    ASSERT_TRUE(run.until([&] { return client->over(); }));
    EXPECT_EQ(responses(), kStreams);
    for (const auto& [turn, requests] : server.requests_by_turn)
        EXPECT_LE(requests, 2 * kStepStreams) << "too many requests in turn " << turn;
}

TEST_F(PostponedStreams, CountInTheBudgetAndKeepTheirConnectionFromBeingIdle) {
    run.in_event([&] {
        EXPECT_EQ(server.connection().in_flight(), 0U);
        EXPECT_FALSE(server.connection().idle_since());

        constexpr std::size_t kFrameBytes = 15;
        const std::size_t unparsed = static_cast<std::size_t>(kStreams - server.requests) * kFrameBytes;
        EXPECT_GE(run.loop().budget().bytes(), kConnectionBytes + kHttp2Bytes + unparsed) << "not counted";

        std::vector<EvictionCandidate> candidates;
        server.connection().add_eviction_candidates(candidates);
        ASSERT_EQ(candidates.size(), 1U);
        EXPECT_GE(candidates[0].buffered_bytes, unparsed);
    });
    EXPECT_TRUE(run.until([&] { return responses() == kStreams; }));
    EXPECT_TRUE(server.connection().idle_since());
}

TEST_F(PostponedStreams, NeverStartAfterAnEviction) {
    run.in_event([&] {
        EXPECT_TRUE(server.connection().evict(0)) << "the lost requests are reported";
        EXPECT_EQ(run.loop().budget().bytes(), 0);
    });
    run.settle();
    EXPECT_LT(server.requests, kStreams);
}

// ---- /metrics ---------------------------------------------------------------------------------------------

TEST(MetricsPage, IsRenderedOncePerTurnAndFormat) {
    LoopRun run;
    Registry metrics(/*shards=*/1);
    Counter& counter = metrics.counter("things_total", "Things.").at({}, 0);
    int renderings = 0;
    metrics.collect([&](Samples&) { ++renderings; });
    MetricsPage page(run.loop());

    for (int turn = 1; turn <= 3; ++turn) {
        counter.add();
        run.in_event([&] {
            for (int scrape = 0; scrape < 5; ++scrape) {
                EXPECT_THAT(std::string(page.text(metrics, ExpositionFormat::kText)),
                            testing::EndsWith("things_total " + std::to_string(turn) + "\n"));
                EXPECT_THAT(std::string(page.text(metrics, ExpositionFormat::kOpenMetrics)),
                            testing::EndsWith("# EOF\n"));
            }
        });
        EXPECT_EQ(renderings, 2 * turn) << "each scrape renders a page";
    }
}

}  // namespace
}  // namespace outrider::http::test::postponed_input_test
