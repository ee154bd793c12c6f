// Tests the loop's pipe, and streams that pass their input on through it.
#include <array>
#include <csignal>

#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>

#include "base/uv/acceptor.h"
#include "base/uv/socket_option.h"
#include "base/uv/splice_pipe.h"
#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::splice_test {
namespace {

using http::test::Peer;
using http::test::tcp_pair;
using http::test::TcpPair;

// Every position of the text has other neighbors, so a lost or reordered piece changes the text.
std::string numbered(std::size_t size) {
    std::string text;
    for (int number = 0; text.size() < size; ++number)
        text += std::to_string(number) + ' ';
    text.resize(size);
    return text;
}

// A Unix socket delivers each write at once, so these tests need no loop.
struct LocalPair {
    LocalPair() { EXPECT_EQ(::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends), 0); }
    ~LocalPair() {
        ::close(ends[0]);
        ::close(ends[1]);
    }
    int ours() const { return ends[0]; }
    int theirs() const { return ends[1]; }
    int ends[2]{};
};

class SharedPipe : public ::testing::Test {
  protected:
    void SetUp() override {
        std::signal(SIGPIPE, SIG_IGN);
        pipe.open();
        ASSERT_TRUE(pipe.is_open());
    }

    SplicePipe::Transfer pass(std::string_view bytes, const LocalPair& sink) {
        const LocalPair source;
        EXPECT_EQ(::write(source.theirs(), bytes.data(), bytes.size()), static_cast<ssize_t>(bytes.size()));
        return pipe.transfer(source.ours(), sink.ours(), bytes.size());
    }

    // Returns what another connection receives when "public" is passed to it.
    std::string next_transfer() {
        const LocalPair sink;
        EXPECT_EQ(pass("public", sink).unsent, "");
        std::string got(100, '\0');
        got.resize(static_cast<std::size_t>(std::max<ssize_t>(::read(sink.theirs(), got.data(), 100), 0)));
        return got;
    }

    SplicePipe pipe;
};

TEST_F(SharedPipe, AFullSinkLeavesNothingForTheNextConnection) {
    const LocalPair full;
    const std::array<char, 4096> filler{};
    while (::write(full.ours(), filler.data(), filler.size()) > 0) {
    }
    const SplicePipe::Transfer moved = pass("secret", full);
    EXPECT_EQ(moved.taken, 6u);
    EXPECT_EQ(moved.unsent, "secret");
    EXPECT_EQ(moved.error, 0);
    EXPECT_EQ(next_transfer(), "public");
}

TEST_F(SharedPipe, ABrokenSinkLeavesNothingForTheNextConnection) {
    const LocalPair broken;
    ::shutdown(broken.theirs(), SHUT_RDWR);
    const SplicePipe::Transfer moved = pass("secret", broken);
    EXPECT_EQ(moved.error, UV_EPIPE);
    EXPECT_EQ(moved.unsent, "");
    EXPECT_EQ(next_transfer(), "public");
}

TEST(SmallPipe, IsNotUsed) {
    if (::sysconf(_SC_PAGESIZE) >= 64 * 1024) return;  // no pipe is smaller than a page
    SplicePipe pipe;
    pipe.open(/*wanted_bytes=*/8192);
    EXPECT_FALSE(pipe.is_open());
}

// Passes its input to `sink`, and offers the first `offered` bytes for splicing.
struct Stream final : TcpStream {
    using TcpStream::TcpStream;
    SpliceOffer splice_offer() override { return {.sink = offered != 0 ? sink : nullptr, .bytes = offered}; }
    void on_spliced_out(std::size_t bytes) override {
        EXPECT_LE(bytes, offered);
        offered -= bytes;
        spliced += bytes;
    }
    void on_read(std::string_view data) override {
        if (offered != 0 && data.size() > offered) saw_excess = true;
        offered -= std::min<std::uint64_t>(offered, data.size());
        sink->write_stable(data);
    }
    void on_blocked() override {
        queued_max = std::max(queued_max, queued());
        source->stop_reading();
    }
    void on_drained() override { source->start_reading(); }
    void on_eof() override { sink->shutdown_write(); }
    void on_error(int code) override { error = code; }
    void on_closed() override { closed = true; }

    Stream* source = nullptr;
    Stream* sink = nullptr;
    std::uint64_t offered = 0;
    std::size_t spliced = 0;
    std::size_t queued_max = 0;
    int error = 0;
    bool saw_excess = false;
    bool closed = false;
};

class Splice : public ::testing::Test {
  protected:
    void SetUp() override {
        std::signal(SIGPIPE, SIG_IGN);
        run.loop().enable_splicing();
        ASSERT_TRUE(in.adopt(in_sockets.ours));
        ASSERT_TRUE(out.adopt(out_sockets.ours));
        in.sink = &out;
        out.source = &in;
        in.start_reading();
    }
    void TearDown() override {
        run.in_event([&] {
            in.close();
            out.close();
        });
        EXPECT_TRUE(run.until([&] { return in.closed && out.closed; }));
    }

    // A stream considers splicing only after a read that was not small.
    void begin_body(std::size_t size) {
        in.offered = size;
        sender.send(start);
        ASSERT_TRUE(run.until([&] { return receiver.received().size() == start.size(); }));
        receiver.take();
    }

    const std::string start = numbered(20'000);
    http::test::LoopRun run;
    const TcpPair in_sockets = tcp_pair();
    const TcpPair out_sockets = tcp_pair();
    Peer sender{run.loop(), in_sockets.theirs};
    Peer receiver{run.loop(), out_sockets.theirs};
    Stream in{run.loop()};
    Stream out{run.loop()};
};

TEST_F(Splice, APausedReceiverGetsEveryByteInOrderAndOnlyOneReadIsQueued) {
    const std::string body = numbered(2'000'000);
    in.offered = body.size();
    receiver.stop_reading();
    sender.send(body);
    sender.half_close();
    ASSERT_TRUE(run.until([&] { return out.blocked(); }));
    EXPECT_GE(run.loop().budget().bytes(), static_cast<std::int64_t>(out.queued()));
    receiver.start_reading();
    ASSERT_TRUE(run.until([&] { return receiver.over(); }));
    EXPECT_TRUE(receiver.received() == body);
    EXPECT_GT(in.spliced, 0u);
    EXPECT_EQ(out.bytes_written(), body.size());
    EXPECT_LE(out.queued_max, TcpStream::kLargeRead);
}

// Both streams have nearby peers, so they can get loans.
class Loans : public Splice {
  protected:
    void SetUp() override {
        Splice::SetUp();
        in.fix_receive_buffer_if_near();
        out.fix_receive_buffer_if_near();
        // On a busy machine, even a handshake on loopback can seem distant.
        const auto is_fixed = [](const Stream& one) {
            return get_option(one.fd(), SOL_SOCKET, SO_BUF_LOCK) != 0;
        };
        if (!is_fixed(in) || !is_fixed(out)) GTEST_SKIP() << "the buffers are not fixed";
    }

    void pass(const std::string& bytes) {
        sender.send(bytes);
        ASSERT_TRUE(run.until([&] { return receiver.received().size() == bytes.size(); }));
        EXPECT_TRUE(receiver.take() == bytes);
    }
    int receive_buffer() const { return get_option(in.fd(), SOL_SOCKET, SO_RCVBUF); }
    Budget& budget() { return run.loop().budget(); }
    std::size_t eighth() { return static_cast<std::size_t>(budget().bytes_max()) / 8; }

    const std::string body = numbered(1'000'000);
};

TEST_F(Loans, SmallPiecesAfterAFastStartStillArrive) {
    in.offered = 3 * body.size();
    pass(body);
    EXPECT_GE(receive_buffer(), 2 << 20);
    for (int i = 0; i < 4; ++i)
        pass("piece");
    EXPECT_EQ(get_option(in.fd(), SOL_SOCKET, SO_RCVLOWAT), 1) << "a slow sender is not kept waiting";
}

TEST_F(Loans, TheNextMessageIsNotKeptWaitingAndTheBufferDoesNotShrink) {
    in.offered = body.size();
    pass(body);
    EXPECT_EQ(get_option(in.fd(), SOL_SOCKET, SO_RCVLOWAT), 1);
    EXPECT_GE(receive_buffer(), 2 << 20);
    EXPECT_FALSE(budget().may_lend(eighth()));
    run.in_event([&] { in.close(); });
    EXPECT_TRUE(budget().may_lend(eighth()));
}

// Such bytes would count as sent for the timeouts, and would outlive the socket.
TEST_F(Loans, AReceiverThatStopsLeavesLittleInOurSocket) {
    set_option(out.fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, kUnsentMax);
    in.offered = 42 * body.size();
    pass(body);
    receiver.stop_reading();
    for (int i = 0; i < 40; ++i)
        sender.send(body);
    ASSERT_TRUE(run.until([&] { return out.blocked(); }));
    int unsent = 0;
    ASSERT_EQ(::ioctl(out.fd(), SIOCOUTQNSD, &unsent), 0);
    EXPECT_LE(unsent, SplicePipe::kTransferMax);
    EXPECT_EQ(get_option(out.fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT), kUnsentMax);
}

TEST_F(Loans, TheyShareAnEighthOfTheBudget) {
    LoanCharge others;
    others.set(budget(), eighth() - (1 << 20));
    const int usual = receive_buffer();
    in.offered = 2 * body.size();
    pass(body);
    EXPECT_EQ(receive_buffer(), usual);
    others.clear();
    pass(body);
    EXPECT_GT(receive_buffer(), usual);
}

TEST_F(Splice, DeferredOutputLeavesFirst) {
    begin_body(2 * start.size());
    out.defer_small_writes();

    // This write waits in the outbox while the same turn splices.
    struct Writer final : TcpStream {
        using TcpStream::TcpStream;
        void on_read(std::string_view data) override { to->write_copy(data); }
        void on_eof() override {}
        void on_error(int) override {}
        void on_closed() override { closed = true; }
        TcpStream* to = nullptr;
        bool closed = false;
    } writer(run.loop());
    const TcpPair sockets = tcp_pair();
    Peer trigger(run.loop(), sockets.theirs);
    writer.to = &out;
    ASSERT_TRUE(writer.adopt(sockets.ours));
    writer.start_reading();
    run.settle();
    trigger.send("head");
    sender.send(start);
    EXPECT_TRUE(run.until([&] { return receiver.received().size() == 4 + start.size(); }));
    EXPECT_TRUE(receiver.received() == "head" + start);
    EXPECT_EQ(in.spliced, start.size());
    run.in_event([&] { writer.close(); });
    EXPECT_TRUE(run.until([&] { return writer.closed; }));
}

TEST_F(Splice, TheOwnerSeesInputThatGoesBeyondItsOffer) {
    begin_body(2 * start.size());
    sender.send(start + "more");
    ASSERT_TRUE(run.until([&] { return receiver.got("more"); }));
    EXPECT_TRUE(in.saw_excess);
}

TEST_F(Splice, AResetOfTheSourceIsReportedAfterItsBytes) {
    begin_body(3 * start.size());
    sender.send(start);
    sender.reset();
    ASSERT_TRUE(run.until([&] { return in.error != 0 && receiver.received().size() == start.size(); }));
    EXPECT_EQ(in.error, UV_ECONNRESET);
    EXPECT_EQ(in.spliced, start.size());
}

TEST_F(Splice, AResetOfTheSinkIsAWriteError) {
    begin_body(3 * start.size());
    receiver.reset();
    sender.send(start);
    ASSERT_TRUE(run.until([&] { return out.error != 0; }));
    EXPECT_EQ(out.error, UV_ECONNRESET);
    EXPECT_EQ(in.spliced, start.size());
}

// splice(2) stops at urgent data, although the socket stays readable.
TEST_F(Splice, UrgentDataDoesNotStallTheStream) {
    begin_body(4 * start.size());
    sender.send(start);
    ASSERT_EQ(::send(in_sockets.theirs, "!", 1, MSG_OOB), 1);
    sender.send(start);
    ASSERT_TRUE(run.until([&] { return receiver.received().size() == 2 * start.size(); }));
    EXPECT_TRUE(receiver.received() == start + start);
}

TEST_F(Splice, AnOwnedWriteFollowsEarlierOutputAndPrecedesLaterOutput) {
    const std::string body = numbered(1'000'000);
    out.defer_small_writes();
    run.in_event([&] {
        out.write_copy("head");
        out.write_owned(body);
        out.write_copy("end");
        out.shutdown_write();
    });
    ASSERT_TRUE(run.until([&] { return receiver.over(); }));
    EXPECT_TRUE(receiver.received() == "head" + body + "end");
    EXPECT_EQ(out.bytes_written(), body.size() + 7);
}

TEST_F(Splice, AnOwnedWriteCountsItsCapacity) {
    std::string body = numbered(1'000'000);
    body.reserve(8'000'000);
    run.in_event([&] {
        out.write_owned(std::move(body));
        EXPECT_GE(run.loop().budget().bytes(), 8'000'000);
    });
    ASSERT_TRUE(run.until([&] { return receiver.received().size() == 1'000'000 && !out.blocked(); }));
    EXPECT_LT(run.loop().budget().bytes(), 7'000'000);
}

TEST_F(Splice, AnOwnedWriteDoesNotLeaveAfterItsDeadline) {
    run.in_event([&] {
        out.send_before(read_boot_clock());
        out.write_owned(start);
    });
    EXPECT_EQ(out.error, UV_ETIMEDOUT);
    EXPECT_EQ(out.bytes_written(), 0u);
}

}  // namespace
}  // namespace outrider::uv::splice_test
