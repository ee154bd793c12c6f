// Tests that a loop that has fallen behind accounts for the unread input in its sockets.
#include <deque>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::unread_input_test {
namespace {

constexpr std::size_t kLargeInput = 30'000;

struct Stream final : TcpStream {
    using TcpStream::TcpStream;
    void on_read(std::string_view data) override { received += data.size(); }
    void on_eof() override {}
    void on_error(int) override {}
    void on_closed() override { closed = true; }
    std::size_t received = 0;
    bool closed = false;
};

class UnreadInput : public ::testing::Test {
  protected:
    void SetUp() override { budget.join(shared); }
    void TearDown() override {
        run.loop().set_evictor({});
        for (Stream& stream : streams) {
            run.in_event([&] { stream.close(); });
            EXPECT_TRUE(run.until([&] { return stream.closed; }));
        }
    }

    // Returns a stream that does not read yet, and whose socket holds `bytes`.
    Stream& stream_with_input(std::size_t bytes) {
        const http::test::TcpPair sockets = http::test::tcp_pair();
        Stream& stream = streams.emplace_back(run.loop());
        EXPECT_TRUE(stream.adopt(sockets.ours));
        peers.emplace_back(run.loop(), sockets.theirs).send(std::string(bytes, 'x'));
        EXPECT_TRUE(run.until([&] { return stream.unread() == bytes; }));
        return stream;
    }

    // Makes all streams readable in one loop iteration. `evict` runs the first time that the budget needs to
    // evict.
    void read_all(const std::function<void()>& evict) {
        bool called = false;
        run.loop().set_evictor([&] {
            if (!called) evict();
            called = true;
        });
        run.in_event([&] {
            for (Stream& stream : streams)
                stream.start_reading();
        });
        run.settle();
        run.loop().set_evictor({});
        EXPECT_TRUE(called);
    }

    // The budget is so small that the first read triggers a measurement.
    Budget::Shared shared{/*memory_bytes=*/1, /*worker_count=*/1};
    http::test::LoopRun run;
    Budget& budget = run.loop().budget();
    std::deque<http::test::Peer> peers;
    std::deque<Stream> streams;
};

TEST_F(UnreadInput, CountsUntilItIsReadAndRefusesNoRequest) {
    for (int i = 0; i < 3; ++i)
        stream_with_input(kLargeInput);
    read_all([&] {
        EXPECT_GE(budget.unread_bytes(), 2 * kLargeInput);
        EXPECT_FALSE(budget.above(Budget::Level::kFull));
        for (const Stream& stream : streams)
            EXPECT_GE(stream.received + stream.input_memory(), kLargeInput);
    });
    EXPECT_EQ(budget.unread_bytes(), 0);
}

TEST_F(UnreadInput, ClosingReleasesItAtOnce) {
    stream_with_input(kLargeInput);
    stream_with_input(kLargeInput);
    read_all([&] {
        for (Stream& stream : streams)
            stream.close(/*reset=*/true);
        EXPECT_FALSE(budget.needs_eviction());
    });
}

TEST_F(UnreadInput, APausedStreamDoesNotCountTwice) {
    stream_with_input(kLargeInput);
    stream_with_input(kLargeInput);
    read_all([&] {
        for (Stream& stream : streams)
            stream.stop_reading();
        EXPECT_EQ(budget.unread_bytes(), 0);
        EXPECT_GE(budget.bytes(), kLargeInput);
    });
}

TEST_F(UnreadInput, AFewPacketsDoNotMakeARequestCostly) {
    stream_with_input(5'000);
    stream_with_input(5'000);
    read_all([&] {
        for (const Stream& stream : streams)
            EXPECT_EQ(stream.input_memory(), 0U);
    });
}

}  // namespace
}  // namespace outrider::uv::unread_input_test
