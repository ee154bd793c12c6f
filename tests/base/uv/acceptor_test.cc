#include <array>
#include <optional>

#include <linux/capability.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/syscall.h>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::acceptor_test {
namespace {

int option(int fd, int level, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    EXPECT_EQ(::getsockopt(fd, level, name, &value, &size), 0);
    return value;
}

// A client that has vanished sends neither FIN nor RST, so only TCP keepalive probes can detect it.
TEST(ListeningSocket, AcceptedConnectionsUseTcpKeepalive) {
    const http::test::TcpPair pair = http::test::tcp_pair();
    EXPECT_NE(option(pair.ours, SOL_SOCKET, SO_KEEPALIVE), 0);
    EXPECT_LE(option(pair.ours, IPPROTO_TCP, TCP_KEEPIDLE) +
                  option(pair.ours, IPPROTO_TCP, TCP_KEEPINTVL) * option(pair.ours, IPPROTO_TCP, TCP_KEEPCNT),
              120);
    ::close(pair.ours);
    ::close(pair.theirs);
}

// Drops CAP_NET_ADMIN from this thread for the object's lifetime. A sidecar does not have that capability,
// but tests often run as root.
class WithoutNetAdmin {
  public:
    WithoutNetAdmin() {
        EXPECT_EQ(::syscall(SYS_capget, &header_, original_.data()), 0);
        auto reduced = original_;
        reduced[CAP_TO_INDEX(CAP_NET_ADMIN)].effective &= ~CAP_TO_MASK(CAP_NET_ADMIN);
        EXPECT_EQ(::syscall(SYS_capset, &header_, reduced.data()), 0);
    }
    ~WithoutNetAdmin() { EXPECT_EQ(::syscall(SYS_capset, &header_, original_.data()), 0); }

  private:
    __user_cap_header_struct header_{.version = _LINUX_CAPABILITY_VERSION_3, .pid = 0};
    std::array<__user_cap_data_struct, _LINUX_CAPABILITY_U32S_3> original_{};
};

// A dropped SYN gets no reply, so a timeout counts as a failure to connect.
bool can_connect(const SocketAddress& address) {
    const int fd = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const timeval timeout{.tv_sec = 0, .tv_usec = 100'000};
    EXPECT_EQ(::setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout), 0);
    const bool connected = ::connect(fd, address.raw(), address.size()) == 0;
    ::close(fd);
    return connected;
}

void expect_only_a_begun_handshake_to_complete() {
    http::test::LoopRun run;
    std::optional<http::test::Peer> server;
    const int listening = http::test::listen_on_loopback();
    auto* const acceptor =
        new Acceptor(run.loop(), listening, [&](int fd) { server.emplace(run.loop(), fd); });
    const SocketAddress address = acceptor->address();

    // With this option, the server's side stays in mid-handshake until the client sends data.
    const int defer_seconds = 600;
    EXPECT_EQ(::setsockopt(listening, IPPROTO_TCP, TCP_DEFER_ACCEPT, &defer_seconds, sizeof defer_seconds),
              0);
    const int early = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    EXPECT_EQ(::connect(early, address.raw(), address.size()), 0);
    http::test::Peer client(run.loop(), early);

    acceptor->refuse_new();
    EXPECT_FALSE(can_connect(address));
    client.send("request");
    EXPECT_TRUE(run.until([&] { return server && server->got("request"); }));

    Acceptor::close(acceptor);
    if (server) server->send("response");
    EXPECT_TRUE(run.until([&] { return client.got("response"); }));
}

TEST(ClosingAcceptor, CompletesOnlyABegunHandshake) {
    expect_only_a_begun_handshake_to_complete();
}

TEST(ClosingAcceptor, NeedsNoPrivilege) {
    const WithoutNetAdmin unprivileged;
    expect_only_a_begun_handshake_to_complete();
}

}  // namespace
}  // namespace outrider::uv::acceptor_test
