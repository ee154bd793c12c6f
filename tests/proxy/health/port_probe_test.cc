// Tests that is_listening() detects a listener without the listener noticing.
#include "proxy/health/port_probe.h"

#include <cerrno>
#include <cstddef>
#include <iterator>
#include <string>
#include <thread>

#include <gtest/gtest.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "tests/base/uv/free_port.h"

namespace outrider::proxy::port_probe_test {
namespace {

void expect_unnoticed_probe(const uv::SocketAddress& address) {
    const int listener = ::socket(address.raw()->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    ASSERT_EQ(::bind(listener, address.raw(), address.size()), 0);
    ASSERT_EQ(::listen(listener, 1), 0);
    EXPECT_NE(is_listening(address), false);
    EXPECT_EQ(::accept(listener, nullptr, nullptr), -1);
    EXPECT_EQ(errno, EAGAIN);
    ::close(listener);
    EXPECT_NE(is_listening(address), true);
}

TEST(PortProbe, ATcpListenerGetsNoConnection) {
    expect_unnoticed_probe(uv::free_address());
}

TEST(PortProbe, AUnixListenerGetsNoConnection) {
    const std::string path = testing::TempDir() + "port_probe_" + std::to_string(::getpid());
    expect_unnoticed_probe(*uv::SocketAddress::to_listen("unix:" + path, 0));
    ::unlink(path.c_str());
}

// Makes each connect() of the calling thread fail as it does when no local port is free.
bool exhaust_local_ports() {
    sock_filter program[] = {{BPF_LD | BPF_W | BPF_ABS, 0, 0, offsetof(seccomp_data, nr)},
                             {BPF_JMP | BPF_JEQ | BPF_K, 0, 1, SYS_connect},
                             {BPF_RET | BPF_K, 0, 0, SECCOMP_RET_ERRNO | EADDRNOTAVAIL},
                             {BPF_RET | BPF_K, 0, 0, SECCOMP_RET_ALLOW}};
    const sock_fprog filter{static_cast<unsigned short>(std::size(program)), program};
    return ::prctl(PR_SET_NO_NEW_PRIVS, 1L, 0L, 0L, 0L) == 0 &&
           ::prctl(PR_SET_SECCOMP, long{SECCOMP_MODE_FILTER}, &filter) == 0;
}

TEST(PortProbe, AShortageOfLocalPortsIsInconclusive) {
    bool exhausted = false;
    // The seccomp filter applies only to this thread.
    std::thread([&] {
        exhausted = exhaust_local_ports();
        if (!exhausted) return;
        EXPECT_EQ(is_listening(*uv::SocketAddress::parse("127.0.0.1", 1)), std::nullopt);
        EXPECT_EQ(is_listening(*uv::SocketAddress::parse("::1", 1)), false) << "as on a host without IPv6";
    }).join();
    if (!exhausted) GTEST_SKIP() << "this system has no seccomp filters";
}

}  // namespace
}  // namespace outrider::proxy::port_probe_test
