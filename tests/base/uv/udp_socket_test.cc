#include "base/uv/udp_socket.h"

#include <vector>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::udp_socket_test {
namespace {

using http::test::LoopRun;

struct Heard {
    std::string from;
    std::string text;
};

class UdpSocketTest : public ::testing::Test {
  protected:
    std::unique_ptr<UdpSocket> open(std::vector<Heard>& heard) {
        auto socket =
            UdpSocket::open(run_.loop(), 0, [&heard](const SocketAddress& from, std::string_view datagram) {
                heard.push_back({from.text(), std::string(datagram)});
            });
        EXPECT_TRUE(socket);
        return std::move(*socket);
    }

    LoopRun run_;
    std::vector<Heard> at_a_;
    std::vector<Heard> at_b_;
    std::unique_ptr<UdpSocket> a_ = open(at_a_);
    std::unique_ptr<UdpSocket> b_ = open(at_b_);
    ~UdpSocketTest() override {
        a_.reset();
        b_.reset();
        run_.settle();
    }
};

TEST_F(UdpSocketTest, SendsOverBothFamilies) {
    for (const char* host : {"127.0.0.1", "::1"}) {
        at_b_.clear();
        if (!a_->send(*SocketAddress::parse(host, b_->port()), "text")) {
            EXPECT_STREQ(host, "::1") << "only a machine without IPv6 may refuse";
            continue;
        }
        ASSERT_TRUE(run_.until([&] { return !at_b_.empty(); }));
        EXPECT_EQ(at_b_[0].from, SocketAddress::parse(host, a_->port())->text());
        EXPECT_EQ(at_b_[0].text, "text");
    }
}

TEST_F(UdpSocketTest, RepliesToWhereADatagramCameFrom) {
    auto echo = UdpSocket::open(run_.loop(), 0, [&](const SocketAddress& from, std::string_view datagram) {
        EXPECT_TRUE(b_->send(from, datagram));
    });
    EXPECT_TRUE(a_->send(*SocketAddress::parse("127.0.0.1", (*echo)->port()), "text"));
    ASSERT_TRUE(run_.until([&] { return !at_a_.empty(); }));
    EXPECT_EQ(at_a_[0].text, "text");
}

TEST_F(UdpSocketTest, TruncatesAnOversizedDatagram) {
    EXPECT_TRUE(a_->send(*SocketAddress::parse("127.0.0.1", b_->port()), std::string(9000, 'x')));
    ASSERT_TRUE(run_.until([&] { return !at_b_.empty(); }));
    EXPECT_EQ(at_b_[0].text.size(), UdpSocket::kReadMax);
}

TEST_F(UdpSocketTest, AFailedSendIsALostDatagram) {
    EXPECT_FALSE(a_->send(*SocketAddress::parse("127.0.0.1", b_->port()), std::string(70'000, 'x')));
    // No socket has this port. The kernel reports that to the sender, whose socket stays usable.
    const std::uint16_t gone = b_->port();
    b_.reset();
    run_.settle();
    a_->send(*SocketAddress::parse("127.0.0.1", gone), "one");
    run_.settle();
    EXPECT_TRUE(a_->send(*SocketAddress::parse("127.0.0.1", a_->port()), "self"));
    EXPECT_TRUE(run_.until([&] { return !at_a_.empty(); }));
}

TEST_F(UdpSocketTest, MayBeDestroyedInItsOwnCallback) {
    std::unique_ptr<UdpSocket> socket;
    int heard = 0;
    socket = UdpSocket::open(run_.loop(), 0, [&](const SocketAddress&, std::string_view) {
                 ++heard;
                 socket.reset();
             }).value();
    const auto to = *SocketAddress::parse("127.0.0.1", socket->port());
    EXPECT_TRUE(a_->send(to, "one"));
    EXPECT_TRUE(a_->send(to, "two"));
    EXPECT_TRUE(run_.until([&] { return heard == 1; }));
    run_.settle();
    EXPECT_EQ(heard, 1);
}

TEST_F(UdpSocketTest, AUsedPortIsAnError) {
    const auto second = UdpSocket::open(run_.loop(), a_->port(), [](const auto&, auto) {});
    ASSERT_FALSE(second);
    EXPECT_EQ(second.error().message,
              "cannot listen on UDP port " + std::to_string(a_->port()) + ": address already in use");
    run_.settle();
}

}  // namespace
}  // namespace outrider::uv::udp_socket_test
