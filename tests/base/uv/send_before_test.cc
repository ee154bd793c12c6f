// Tests that a stream checks its send deadline right before the system call.
#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::send_before_test {
namespace {

using namespace std::chrono_literals;

struct Stream final : TcpStream {
    using TcpStream::TcpStream;
    void on_read(std::string_view) override {}
    void on_eof() override {}
    void on_error(int code) override { error = code; }
    void on_closed() override { closed = true; }
    int error = 0;
    bool closed = false;
};

class SendBefore : public ::testing::Test {
  protected:
    void SetUp() override { ASSERT_TRUE(stream.adopt(sockets.ours)); }
    // Returns all that the peer has received.
    std::string close() {
        run.in_event([&] { stream.close(); });
        EXPECT_TRUE(run.until([&] { return stream.closed && peer.over(); }));
        return peer.received();
    }

    http::test::LoopRun run;
    const http::test::TcpPair sockets = http::test::tcp_pair();
    http::test::Peer peer{run.loop(), sockets.theirs};
    Stream stream{run.loop()};
};

TEST_F(SendBefore, BatchedOutputDoesNotLeaveAfterTheEarliestDeadlineOfItsTurn) {
    run.in_event([&] {
        stream.write_copy("late");
        stream.send_before(read_boot_clock());
        stream.send_before(read_boot_clock() + 1h);
    });
    EXPECT_EQ(close(), "");
    EXPECT_EQ(stream.error, UV_ETIMEDOUT);
}

TEST_F(SendBefore, OutputLeavesBeforeItsDeadline) {
    run.in_event([&] {
        stream.send_before(read_boot_clock() + 1h);
        stream.write_copy("in time");
    });
    EXPECT_EQ(close(), "in time");
}

TEST_F(SendBefore, ADeadlineDoesNotApplyToLaterTurns) {
    run.in_event([&] { stream.send_before(read_boot_clock()); });
    run.in_event([&] { stream.write_copy("another request"); });
    EXPECT_EQ(close(), "another request");
}

}  // namespace
}  // namespace outrider::uv::send_before_test
