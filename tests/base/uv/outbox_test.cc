// Tests that small writes are deferred to the end of the loop iteration, without being reordered or lost.
#include <functional>
#include <list>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::outbox_test {
namespace {

using namespace std::chrono_literals;

// Only the test reads the peer's socket, so it sees exactly when bytes are sent.
struct Stream final : TcpStream {
    explicit Stream(http::test::LoopRun& owner) : TcpStream(owner.loop()), run(owner) {
        EXPECT_TRUE(adopt(sockets.ours));
        defer_small_writes();
    }
    ~Stream() override {
        close();
        EXPECT_TRUE(run.until([&] { return closed; }));
        ::close(sockets.theirs);
    }
    void on_read(std::string_view) override { when_read(); }
    void on_eof() override {}
    void on_error(int code) override { error = code; }
    void on_blocked() override { was_blocked = true; }
    void on_closed() override { closed = true; }

    // Writes in a separate event, within the current loop iteration.
    void say(std::string_view text) {
        const Loop::Event event(loop());
        write_copy(text);
    }
    std::string arrived() const {
        std::string bytes(64 * 1024, '\0');
        const ssize_t size = ::recv(sockets.theirs, bytes.data(), bytes.size(), MSG_DONTWAIT);
        return bytes.substr(0, size > 0 ? static_cast<std::size_t>(size) : 0);
    }
    // Waits for `size` bytes without running the loop.
    std::string await(std::size_t size) const {
        const timeval limit{20, 0};
        ::setsockopt(sockets.theirs, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
        std::string bytes(size, '\0');
        ::recv(sockets.theirs, bytes.data(), size, MSG_WAITALL);
        return bytes;
    }

    http::test::LoopRun& run;
    const http::test::TcpPair sockets = http::test::tcp_pair();
    std::function<void()> when_read;
    int error = 0;
    bool was_blocked = false;
    bool closed = false;
};

class Outbox : public ::testing::Test {
  protected:
    // A loop does not defer writes in its first iteration, so run that iteration now.
    void SetUp() override { run.settle(1); }

    http::test::LoopRun run;
    Stream one{run};
    Stream other{run};
};

TEST_F(Outbox, SmallWritesAreFlushedAtTheEndOfTheTurn) {
    one.say("one");
    other.say("other");
    EXPECT_EQ(one.arrived() + other.arrived(), "");
    EXPECT_EQ(one.bytes_written(), 3U);
    EXPECT_EQ(one.unsent(), 3U);
    run.settle(1);
    EXPECT_EQ(one.await(3), "one");
    EXPECT_EQ(other.await(5), "other");
}

TEST_F(Outbox, ASecondWriteFlushesBothInOrder) {
    one.say("first ");
    one.say("second");
    EXPECT_EQ(one.await(12), "first second");
}

TEST_F(Outbox, ALargeWriteIsSentAtOnceAndInOrder) {
    const std::string large(TcpStream::kDeferredMax + 1, 'x');
    one.say("one");
    other.say(large);
    EXPECT_EQ(one.await(3), "one");
    EXPECT_EQ(other.await(large.size()), large);
}

TEST_F(Outbox, OutputWithADeadlineOrAfterACheckOfTheConnectionDoesNotWait) {
    one.send_before(read_boot_clock() + 1h);
    one.say("one");
    EXPECT_EQ(one.await(3), "one");
    EXPECT_FALSE(other.end_arrived());
    other.say("other");
    EXPECT_EQ(other.await(5), "other");
}

TEST_F(Outbox, OutputIsFlushedBeforeShutdownAndClose) {
    one.say("one");
    one.shutdown_write();
    EXPECT_EQ(one.await(3), "one");
    other.say("other");
    other.close();
    EXPECT_EQ(other.await(5), "other");
}

TEST_F(Outbox, OutputLeavesBeforeItsStreamGetsInput) {
    // Both streams are read in one loop iteration, and the first writes to the second.
    int reads = 0;
    const auto prepare = [&](Stream& self, Stream& second) {
        self.when_read = [&reads, &self, &second] {
            ++reads;
            if (reads == 1) {
                second.write_copy("tail");
                return;
            }
            EXPECT_EQ(self.await(4), "tail");
        };
        self.start_reading();
        EXPECT_EQ(::send(self.sockets.theirs, "x", 1, 0), 1);
    };
    prepare(one, other);
    prepare(other, one);
    EXPECT_TRUE(run.until([&] { return reads == 2; }));
}

TEST_F(Outbox, AFullOutboxIsSent) {
    for (const std::size_t size : {std::size_t{1}, TcpStream::kDeferredMax}) {
        const std::size_t room = std::min(Loop::kOutboxWrites, Loop::kOutboxBytes / size);
        std::list<Stream> streams;
        for (std::size_t i = 0; i <= room; ++i)
            streams.emplace_back(run).say(std::string(size, static_cast<char>('0' + i)));
        EXPECT_EQ(streams.back().arrived(), "");
        char expected = '0';
        for (const Stream& stream : streams) {
            if (&stream == &streams.back()) run.settle(1);
            EXPECT_EQ(stream.await(size), std::string(size, expected++));
        }
    }
}

TEST_F(Outbox, ReportsBackpressureToTheStream) {
    const std::string piece(TcpStream::kDeferredMax, 'x');
    for (int turn = 0; turn < 100'000 && !one.was_blocked; ++turn) {
        one.say(piece);
        run.settle(1);
    }
    EXPECT_TRUE(one.was_blocked);
    EXPECT_LE(one.queued(), piece.size());
}

}  // namespace
}  // namespace outrider::uv::outbox_test
