// Tests that is_listening() sees a listener, and that the listener notices nothing.
#include "proxy/health/port_probe.h"

#include <cerrno>
#include <string>

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

namespace outrider::proxy::port_probe_test {
namespace {

void expect_unnoticed_probe(uv::SocketAddress address) {
    const int listener = ::socket(address.raw()->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    ASSERT_EQ(::bind(listener, address.raw(), address.size()), 0);
    ASSERT_EQ(::listen(listener, 1), 0);
    socklen_t size = sizeof address.storage;
    ASSERT_EQ(::getsockname(listener, reinterpret_cast<sockaddr*>(&address.storage), &size), 0);
    EXPECT_NE(is_listening(address), false);
    EXPECT_EQ(::accept(listener, nullptr, nullptr), -1);
    EXPECT_EQ(errno, EAGAIN);
    ::close(listener);
    EXPECT_NE(is_listening(address), true);
}

TEST(PortProbe, ATcpListenerGetsNoConnection) {
    expect_unnoticed_probe(*uv::SocketAddress::parse("127.0.0.1", 0));
}

TEST(PortProbe, AUnixListenerGetsNoConnection) {
    const std::string path = testing::TempDir() + "port_probe_" + std::to_string(::getpid());
    expect_unnoticed_probe(*uv::SocketAddress::to_listen("unix:" + path, 0));
    ::unlink(path.c_str());
}

}  // namespace
}  // namespace outrider::proxy::port_probe_test
