// Tests how connections share a turn: the pure rule with explicit time, and the reads of a real socket.
#include "base/uv/fair_share.h"

#include <map>
#include <vector>

#include <gmock/gmock.h>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::fair_share_test {
namespace {

using namespace std::chrono_literals;

class FairShareTest : public ::testing::Test {
  protected:
    // Runs a turn in which each connection has endless work. Returns the number of steps that each one took.
    std::vector<int> run_turn(std::size_t connections, Duration step) {
        ++turn;
        std::vector<int> steps(connections);
        for (std::size_t i = 0; i < connections; ++i) {
            do {
                now += step;
                ++steps[i];
            } while (steps[i] < 10'000 && share.allows_step(accounts.at(i), turn, now));
        }
        return steps;
    }

    FairShare share;
    std::vector<FairShare::Account> accounts = std::vector<FairShare::Account>(200);
    std::uint64_t turn = 0;
    Instant now{1h};
};

TEST_F(FairShareTest, OneConnectionGetsFiveMillisecondsOfEachTurn) {
    EXPECT_THAT(run_turn(1, 50us), testing::ElementsAre(100));
    EXPECT_THAT(run_turn(1, 50us), testing::ElementsAre(100));
}

TEST_F(FairShareTest, ConnectionsGetEqualSharesFromTheSecondTurn) {
    EXPECT_THAT(run_turn(4, 50us), testing::ElementsAre(100, 50, 34, 25));
    EXPECT_THAT(run_turn(4, 50us), testing::Each(25)) << "the shares are not equal";
}

TEST_F(FairShareTest, ManyConnectionsTakeOneStepEachEvenIfTheClockStands) {
    run_turn(100, 50us);
    EXPECT_THAT(run_turn(100, 0us), testing::Each(1));
}

TEST_F(FairShareTest, SharesRecoverAfterAQuietTurn) {
    run_turn(200, 50us);
    ++turn;
    EXPECT_THAT(run_turn(1, 50us), testing::ElementsAre(100));
}

TEST_F(FairShareTest, ARefusalLastsForTheTurn) {
    run_turn(2, 50us);
    EXPECT_FALSE(share.allows_step(accounts[0], turn, now));
}

TEST_F(FairShareTest, AConnectionDoesNotPayForTheStepsOfAnother) {
    EXPECT_TRUE(share.allows_step(accounts[0], turn, now));
    EXPECT_TRUE(share.allows_step(accounts[1], turn, now));
    EXPECT_FALSE(share.allows_step(accounts[1], turn, now + 1s));
    EXPECT_TRUE(share.allows_step(accounts[0], turn, now + 1s));
}

// Each read takes a whole share.
struct SlowStream final : TcpStream {
    using TcpStream::TcpStream;
    void on_read(std::string_view data) override {
        received += data.size();
        ++reads_by_turn[loop().turn()];
        http::test::stay_busy_for(FairShare::kPerTurn);
    }
    void on_eof() override { close(); }
    void on_error(int uv_error) override {
        error = uv_error;
        close();
    }
    void on_closed() override { closed = true; }

    std::map<std::uint64_t, int> reads_by_turn;
    std::size_t received = 0;
    int error = 0;
    bool closed = false;
};

TEST(FairReads, AFullSocketIsReadWithinItsShareAndToItsEnd) {
    constexpr std::size_t kBytes = 16 * TcpStream::kRead;
    http::test::LoopRun run;
    const http::test::TcpPair sockets = http::test::tcp_pair();
    SlowStream stream(run.loop());
    ASSERT_TRUE(stream.adopt(sockets.ours));
    http::test::Peer peer(run.loop(), sockets.theirs);
    peer.send(std::string(kBytes, 'x'));
    peer.half_close();
    run.in_event([&] { stream.start_reading(); });
    EXPECT_TRUE(run.until([&] { return stream.closed; }));

    EXPECT_EQ(stream.received, kBytes);
    EXPECT_EQ(stream.error, 0);
    for (const auto& [turn, reads] : stream.reads_by_turn)
        EXPECT_LE(reads, 2) << "too many reads in turn " << turn;
}

// libuv reports both this hang-up and a skipped read with an empty buffer.
TEST(FairReads, AResetBehindInputIsNotMistakenForASkippedRead) {
    http::test::LoopRun run;
    const http::test::TcpPair sockets = http::test::tcp_pair();
    SlowStream stream(run.loop());
    ASSERT_TRUE(stream.adopt(sockets.ours));
    http::test::Peer peer(run.loop(), sockets.theirs);
    peer.send("x");
    peer.reset();
    run.in_event([&] { stream.start_reading(); });
    EXPECT_TRUE(run.until([&] { return stream.closed; }));
    EXPECT_EQ(stream.error, UV_ECONNRESET);

    // After a failure the stream is still open, and would abort the whole program.
    run.in_event([&] { stream.close(); });
    run.settle();
}

}  // namespace
}  // namespace outrider::uv::fair_share_test
