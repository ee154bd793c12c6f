#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::uv::acceptor_test {
namespace {

int option(int fd, int level, int name) {
    int value = 0;
    socklen_t size = sizeof value;
    EXPECT_EQ(::getsockopt(fd, level, name, &value, &size), 0);
    return value;
}

// A client that vanished sends neither FIN nor reset: only the kernel's questions find it out.
TEST(ListeningSocket, AcceptedConnectionsUseTcpKeepalive) {
    const http::test::TcpPair pair = http::test::tcp_pair();
    EXPECT_NE(option(pair.ours, SOL_SOCKET, SO_KEEPALIVE), 0);
    EXPECT_LE(option(pair.ours, IPPROTO_TCP, TCP_KEEPIDLE) +
                  option(pair.ours, IPPROTO_TCP, TCP_KEEPINTVL) * option(pair.ours, IPPROTO_TCP, TCP_KEEPCNT),
              120);
    ::close(pair.ours);
    ::close(pair.theirs);
}

}  // namespace
}  // namespace outrider::uv::acceptor_test
